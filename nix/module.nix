# The NixOS module of a service. Its options are the service's own settings, and its unit is the one of all packages.
service:
{
  config,
  lib,
  pkgs,
  ...
}:
let
  own = config.services.photoncloud.${service};
  schema = lib.importJSON (./settings + "/${service}.json");
  settings = import ./settings.nix {
    inherit lib;
    descriptions = import ./descriptions.nix { inherit lib service; };
  };

  # What a service calls the variable of a setting.
  variable = path: lib.toUpper (lib.concatStringsSep "__" ([ service ] ++ path));
  inEnvironment = map (path: "${variable path}=in-environmentFile") (settings.secrets schema own.settings);

  # The service itself says what is wrong with a configuration, before the system is built.
  file =
    pkgs.runCommand "${service}.json"
      {
        written = builtins.toJSON (settings.written own.settings);
        passAsFile = [ "written" ];
      }
      ''
        cp "$writtenPath" ${service}.json
        env ${toString inEnvironment} ${own.package}/bin/${service} serve --config ${service}.json --print-config > /dev/null
        cp ${service}.json "$out"
      '';

  # Programs of others that a service starts.
  tools = {
    plasmavmc = [ pkgs.qemu ];
    prismnet = [ pkgs.iproute2 pkgs.iptables pkgs.nftables ];
  };
in
{
  options.services.photoncloud.${service} = {
    enable = lib.mkEnableOption "${service} of PhotonCloud";

    package = lib.mkOption {
      type = lib.types.package;
      default = pkgs.photoncloud or (pkgs.callPackage ./package.nix { });
      defaultText = lib.literalExpression "pkgs.photoncloud";
      description = "The program.";
    };

    settings = lib.mkOption {
      type = lib.types.submodule { options = settings.options schema; };
      default = { };
      description = "The configuration of ${service}, as `docs/reference/configuration.md` explains it.";
    };

    environmentFile = lib.mkOption {
      type = lib.types.nullOr (lib.types.either lib.types.str lib.types.path);
      default = null;
      example = "/run/secrets/${service}";
      description = "A file of variables for what must not be in the Nix store, as systemd reads it.";
    };
  };

  config = lib.mkIf own.enable {
    environment.systemPackages = [ own.package ];

    systemd.packages = [ own.package ];
    systemd.services.${service} = {
      wantedBy = [ "multi-user.target" ];
      path = tools.${service} or [ ];
      serviceConfig = {
        # The empty one takes the unit's own away.
        ExecStart = [
          ""
          "${own.package}/bin/${service} serve --config ${file}"
        ];
        EnvironmentFile = lib.mkIf (own.environmentFile != null) (toString own.environmentFile);
      };
    };

    users.users.photon = {
      isSystemUser = true;
      group = "photon";
    };
    users.groups.photon = { };
  };
}
