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
  host = import ./host.nix { inherit config lib pkgs; };

  configured = settings.written own.settings;
  isNodeOf = name: service == name && configured ? node;
  pools = configured.node.pools or { };
  firmware = lib.optionalAttrs (isNodeOf "plasmavmc") {
    node = { ovmf_dir = "${host.ovmfDir}"; } // configured.node;
  };

  # What a service calls the variable of a setting.
  variable = path: lib.toUpper (lib.concatStringsSep "__" ([ service ] ++ path));
  inEnvironment = map (path: "${variable path}=in-environmentFile") (settings.secrets schema own.settings);

  # The service itself says what is wrong with a configuration, before the system is built.
  file =
    pkgs.runCommand "${service}.json"
      {
        written = builtins.toJSON (configured // firmware);
        passAsFile = [ "written" ];
      }
      ''
        cp "$writtenPath" ${service}.json
        env ${toString inEnvironment} ${own.package}/bin/${service} serve --config ${service}.json --print-config > /dev/null
        cp ${service}.json "$out"
      '';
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
    networking = lib.mkIf (isNodeOf "prismnet") host.networking;

    systemd.packages = [ own.package ];
    systemd.services.${service} = {
      wantedBy = [ "multi-user.target" ];
      path = host.tools.${service} or [ ];
      # Restart in one step. Stopped for a whole activation, a service would let the leases of instances expire.
      stopIfChanged = false;
      serviceConfig = {
        # The empty one takes the unit's own away.
        ExecStart = [
          ""
          "${own.package}/bin/${service} serve --config ${file}"
        ];
        ReadWritePaths = lib.mkIf (pools != { }) (lib.mapAttrsToList (_name: pool: ''"-${pool.path}"'') pools);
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
