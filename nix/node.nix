# The NixOS module of a whole node: `photon up`, which begins a cloud or joins one.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  inherit (lib) mkOption types;
  own = config.services.photoncloud.node;
  host = import ./host.nix { inherit config lib pkgs; };
  photon = "${own.package}/bin/photon";
  optional =
    type: description:
    mkOption {
      inherit description;
      type = types.nullOr type;
      default = null;
    };
  quoted = word: builtins.replaceStrings [ "%" "$" ] [ "%%" "$$" ] (builtins.toJSON word);
  options = name: values: map (value: quoted "--${name}=${value}") (lib.filter (value: value != null) values);
  arguments =
    options "address" [ own.address ]
    ++ options "name" [ own.name ]
    ++ options "tls-san" own.tlsSans
    ++ options "port" (lib.mapAttrsToList (api: port: "${api}=${toString port}") own.ports);
in
{
  options.services.photoncloud.node = {
    enable = lib.mkEnableOption "a node of PhotonCloud with all services";
    package = mkOption {
      type = types.package;
      default = pkgs.photoncloud or (pkgs.callPackage ./package.nix { });
      defaultText = lib.literalExpression "pkgs.photoncloud";
      description = "The program.";
    };
    address = optional types.str "The IP address at which other nodes and clients reach this node.";
    name = optional types.str "Its name in the cloud. If it is null, that is the host's name.";
    environmentFile = optional types.path "A file outside the Nix store. With `PHOTON_JOIN_TOKEN=pcj_…` in it, the node joins that cloud.";
    tlsSans = mkOption {
      type = types.listOf types.str;
      default = [ ];
      description = "On the first node: further host names and addresses for the certificates.";
    };
    ports = mkOption {
      type = types.attrsOf types.port;
      default = { };
      example.dns = 53;
      description = "Other ports for dns, s3, ec2, neutron and octavia.";
    };
  };

  config = lib.mkIf own.enable {
    environment.systemPackages = [ own.package ];
    inherit (host) networking;
    systemd.services.photon = {
      wantedBy = [ "multi-user.target" ];
      wants = [ "network-online.target" ];
      after = [ "network-online.target" ];
      path = host.tools.plasmavmc ++ host.tools.prismnet;
      environment.PLASMAVMC__NODE__OVMF_DIR = "${host.ovmfDir}";
      # Restart in one step. Stopped for a whole activation, the node would let the leases of instances expire.
      stopIfChanged = false;
      # Guests outlive a restart of the unit, and shut down with the host.
      preStop = ''[ "$(systemctl is-system-running)" = stopping ] || ${photon} down --keep-guests'';
      serviceConfig = {
        ExecStart = "${photon} up ${toString arguments}";
        EnvironmentFile = lib.mkIf (own.environmentFile != null) (toString own.environmentFile);
        # For its home, where the operator's context is written.
        User = "root";
        KillMode = "process";
        LimitNOFILE = 1048576;
        Restart = "on-failure";
        RestartSec = 2;
        TimeoutStopSec = "30min";
      };
    };
  };
}
