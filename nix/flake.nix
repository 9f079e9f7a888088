# PhotonCloud for Nix and NixOS; docs/operations/nixos.md shows how to use it.
#
# Whatever is here evaluates with nixpkgs and with the stand-in for it in offline/, by which it is tested.
{
  description = "PhotonCloud, a private cloud that you run yourself";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-unstable";

  outputs =
    { self, nixpkgs }:
    let
      inherit (nixpkgs) lib;
      system = "x86_64-linux";
      pkgs = nixpkgs.legacyPackages.${system};
      photoncloud = pkgs.callPackage ./package.nix { };
      inherit (photoncloud) services;
      images = lib.genAttrs services (service: pkgs.callPackage ./image.nix { inherit photoncloud service; });
      # The key has the module system see that two imports of one module are the same.
      module = service: {
        key = "photoncloud/${service}";
        imports = [ (import ./module.nix service) ];
      };
    in
    {
      packages.${system} = {
        inherit photoncloud;
        default = photoncloud;
      }
      // lib.mapAttrs' (service: lib.nameValuePair "${service}-image") images;

      overlays.default = final: prev: { photoncloud = final.callPackage ./package.nix { }; };

      nixosModules = lib.genAttrs services module // {
        node.imports = [ ./node.nix ];
        default.imports = map module services ++ [ ./node.nix ];
      };

      devShells.${system}.default = pkgs.mkShell {
        # The compiler, and what RocksDB is built with.
        inputsFrom = [ photoncloud ];
        packages = [
          pkgs.clippy
          pkgs.rust-analyzer
          pkgs.rustfmt
        ];
      };

      checks.${system} = import ./checks.nix {
        inherit
          images
          lib
          photoncloud
          pkgs
          system
          ;
        inherit (nixpkgs.lib) nixosSystem;
        module = self.nixosModules.default;
      };
    };
}
