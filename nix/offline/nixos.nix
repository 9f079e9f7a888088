# The options of NixOS that our modules define.
{ lib, ... }:
let
  inherit (lib) mkOption types;
  of =
    type: default:
    mkOption {
      inherit type default;
      description = "As in NixOS.";
    };
  set = options: types.attrsOf (types.submodule { inherit options; });
  simple = types.either types.bool (types.either types.number types.str);
in
{
  options = {
    environment.systemPackages = of (types.listOf types.package) [ ];
    networking.firewall.allowedTCPPorts = of (types.listOf types.port) [ ];
    networking.firewall.allowedUDPPorts = of (types.listOf types.port) [ ];
    systemd.packages = of (types.listOf types.package) [ ];
    systemd.services = of (set {
      after = of (types.listOf types.str) [ ];
      wants = of (types.listOf types.str) [ ];
      preStop = of types.str "";
      path = of (types.listOf types.package) [ ];
      serviceConfig = of (types.attrsOf (types.either simple (types.listOf simple))) { };
      wantedBy = of (types.listOf types.str) [ ];
    }) { };
    users.groups = of (set { }) { };
    users.users = of (set {
      group = of types.str "";
      isSystemUser = of types.bool false;
    }) { };
  };
}
