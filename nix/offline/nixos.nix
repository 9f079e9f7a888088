# The options of NixOS that our modules use.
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
    networking.dhcpcd.denyInterfaces = of (types.listOf types.str) [ ];
    networking.firewall.allowedTCPPorts = of (types.listOf types.port) [ ];
    networking.firewall.allowedUDPPorts = of (types.listOf types.port) [ ];
    networking.firewall.checkReversePath = of (types.either types.bool (types.enum [ "strict" "loose" ])) true;
    networking.firewall.extraCommands = of types.lines "";
    networking.firewall.extraForwardRules = of types.lines "";
    networking.firewall.extraInputRules = of types.lines "";
    networking.firewall.extraReversePathFilterRules = of types.lines "";
    networking.nftables.enable = of types.bool false;
    systemd.packages = of (types.listOf types.package) [ ];
    systemd.services = of (set {
      after = of (types.listOf types.str) [ ];
      environment = of (types.attrsOf types.str) { };
      wants = of (types.listOf types.str) [ ];
      preStop = of types.str "";
      path = of (types.listOf types.package) [ ];
      serviceConfig = of (types.attrsOf (types.either simple (types.listOf simple))) { };
      stopIfChanged = of types.bool true;
      wantedBy = of (types.listOf types.str) [ ];
    }) { };
    users.groups = of (set { }) { };
    users.users = of (set {
      group = of types.str "";
      isSystemUser = of types.bool false;
    }) { };
  };
}
