# What `nix flake check` builds: the program, an image, a machine with every service, and mistakes that must be refused.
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
  machine =
    services:
    (nixosSystem {
      inherit system;
      modules = [
        module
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
    plasmavmc = client { images.access_key = "from-lightningstor"; };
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
in
assert !isRefused { };
assert !isRefused { tls = tls // { ca = ./checks.nix; }; };
assert unit.ExecStart == ''${photoncloud}/bin/photon up "--address=10.0.0.2" "--port=dns=53"'';
assert unit.EnvironmentFile == "/run/secrets/photon";
assert described ? "node.workers" && described ? "server.listen" && !(described ? "node.physical");
{
  inherit photoncloud;
  image = images.flashdns;
  machine = pkgs.runCommand "machine" { starts = lib.concatLists (starts cloud); } ''printf '%s\n' $starts > "$out"'';
  mistakes-are-refused =
    if accepted == [ ] then
      pkgs.runCommand "mistakes-are-refused" { } ''echo ${toString (lib.attrNames mistakes)} > "$out"''
    else
      throw "accepted, and should not be: ${toString accepted}";
}
