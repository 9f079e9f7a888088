# What `nix flake check` builds: the program, the images, a machine with every service, and mistakes that must be refused.
{
  images,
  lib,
  module,
  nixosSystem,
  photoncloud,
  pkgs,
  system,
}:
let
  machine = machineWith { };
  machineWith =
    networking: services:
    (nixosSystem {
      inherit system;
      modules = [
        module
        { inherit networking; }
        { services.photoncloud = services; }
      ];
    }).config;

  # A certificate is all that each service needs to be called, and a folder or a cluster for its records.
  tls = {
    cert = "/etc/photon/own.crt";
    key = "/etc/photon/own.key";
    ca = "/etc/photon/ca.crt";
  };
  node = name: {
    enable = true;
    settings = {
      inherit tls;
      node = {
        id = 1;
        endpoint = "https://10.0.0.1:7001";
        data_dir = "/var/lib/${name}";
      };
    };
  };
  client = more: {
    enable = true;
    settings = {
      inherit tls;
      metadata = {
        backend = "flaredb";
        endpoints = [ "https://10.0.0.1:7001" ];
      };
    }
    // more;
  };
  cloud = {
    chainfire = node "chainfire";
    flaredb = node "flaredb";
    flashdns = client { dns.listen = [ "10.0.0.1:53" ]; };
    lightningstor = client { disks.redundancy = "copies"; };
    fiberlb = client {
      node = { };
      bgp = {
        as = 64512;
        neighbors = [
          {
            address = "10.0.0.254";
            as = 64513;
          }
        ];
      };
    };
    prismnet = client { node.physical.office = "eth1"; };
    plasmavmc = client {
      images.access_key = "from-lightningstor";
      node = { };
    };
  };

  starts = services: lib.mapAttrsToList (name: _: (machine services).systemd.services.${name}.serviceConfig.ExecStart) services;

  # Whether a machine with these settings of FlashDNS cannot even be evaluated.
  isRefused =
    settings:
    let
      written = starts { flashdns = client settings; };
    in
    !(builtins.tryEval (builtins.deepSeq written written)).success;

  mistakes = {
    misspelled-option = { dns.listn = [ "10.0.0.1:53" ]; };
    wrong-type = { dns.listen = 53; };
    wrong-type-in-a-list = { dns.listen = [ 53 ]; };
    number-out-of-range = { dns.udp_payload_max = 65536; };
    word-that-is-none-of-them = { log.format = "xml"; };
  };
  accepted = lib.filter (name: !isRefused mistakes.${name}) (lib.attrNames mistakes);

  joining.node = {
    enable = true;
    address = "10.0.0.2";
    ports.dns = 53;
    environmentFile = /run/secrets/photon;
  };
  unit = (machine joining).systemd.services.photon.serviceConfig;
  described = import ./descriptions.nix {
    inherit lib;
    service = "fiberlb";
  };

  units = (machine cloud).systemd.services;
  hasTools = unit: tools: builtins.all (tool: lib.elem pkgs.${tool} unit.path) tools;
  exemptsLinks = rules: builtins.replaceStrings [ "pnh" ] [ "" ] rules != rules;
  firewall = networking: services: (machineWith networking services).networking.firewall;
  nftablesFirewall = firewall { nftables.enable = true; } cloud;
  # Prints the configuration that the module gives to PlasmaVMC.
  printConfig = settings: "${toString (starts { plasmavmc = client settings; })} --print-config";
in
assert !isRefused { };
assert !isRefused { tls = tls // { ca = ./checks.nix; }; };
assert unit.ExecStart == ''${photoncloud}/bin/photon up "--address=10.0.0.2" "--port=dns=53"'';
assert unit.EnvironmentFile == "/run/secrets/photon";
assert described ? "node.workers" && described ? "server.listen" && !(described ? "node.physical");
assert builtins.all (service: !units.${service}.stopIfChanged) photoncloud.services;
assert !(machine joining).systemd.services.photon.stopIfChanged;
assert hasTools units.plasmavmc [ "bzip2" "curl" "gzip" "qemu" "swtpm" "xz" "zstd" ];
assert hasTools units.prismnet [ "iptables" "nftables" "wireguard-tools" ];
assert lib.elem "pv*" (machine cloud).networking.dhcpcd.denyInterfaces;
assert exemptsLinks (firewall { } cloud).extraCommands;
assert exemptsLinks nftablesFirewall.extraReversePathFilterRules;
assert exemptsLinks nftablesFirewall.extraInputRules;
assert exemptsLinks nftablesFirewall.extraForwardRules;
assert !exemptsLinks (firewall { } cloud).extraForwardRules;
# NixOS rejects iptables commands under nftables, and has no chain to extend while the check is off.
assert !exemptsLinks nftablesFirewall.extraCommands;
assert !exemptsLinks (firewall { firewall.checkReversePath = false; } cloud).extraCommands;
assert !exemptsLinks (firewall { } { prismnet = client { }; }).extraCommands;
images
// {
  inherit photoncloud;
  firmware = pkgs.runCommand "firmware" { } ''
    ${printConfig { node = { }; }} > default
    grep photoncloud-ovmf default > "$out"
    ${printConfig { node.ovmf_dir = "/srv/ovmf"; }} > custom
    grep /srv/ovmf custom
    ${printConfig { }} > api-only
    if grep photoncloud-ovmf api-only; then exit 1; fi
  '';
  machine = pkgs.runCommand "machine" { starts = lib.concatLists (starts cloud); } ''printf '%s\n' $starts > "$out"'';
  mistakes-are-refused =
    if accepted == [ ] then
      pkgs.runCommand "mistakes-are-refused" { } ''echo ${toString (lib.attrNames mistakes)} > "$out"''
    else
      throw "accepted, and should not be: ${toString accepted}";
}
