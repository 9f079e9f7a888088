# A flake that writes the node module's command, environment and firewall rules to files, for node.sh.
{
  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";
  inputs.photoncloud.url = "git+file:///srv/photoncloud";
  inputs.photoncloud.inputs.nixpkgs.follows = "nixpkgs";

  outputs =
    { nixpkgs, photoncloud, ... }:
    let
      inherit (nixpkgs) lib;
      system = "x86_64-linux";
      node = {
        enable = true;
        name = "n1";
        address = "192.168.1.10";
      };
      host =
        networking:
        (lib.nixosSystem {
          inherit system;
          modules = [
            photoncloud.nixosModules.node
            {
              inherit networking;
              services.photoncloud = { inherit node; };
            }
          ];
        }).config;
      unit = (host { }).systemd.services.photon;
      environment = unit.environment // {
        PATH = lib.concatStringsSep ":" (map (package: "${package}/bin") unit.path);
      };
      variables = lib.mapAttrsToList (name: value: "${name}=${value}") environment;
      inherit ((host { nftables.enable = true; }).networking) firewall;
      files = {
        start = ''exec env -i PHOTON_CONFIG="$PHOTON_CONFIG" ${toString variables} ${unit.serviceConfig.ExecStart} "$@"'';
        iptables = (host { }).networking.firewall.extraCommands;
        nftables = firewall.extraReversePathFilterRules;
        input = firewall.extraInputRules;
        forward = firewall.extraForwardRules;
      };
    in
    {
      packages.${system}.default = nixpkgs.legacyPackages.${system}.runCommand "unit" files ''
        mkdir "$out"
        for name in ${toString (lib.attrNames files)}; do
          printenv "$name" > "$out/$name"
        done
      '';
    };
}
