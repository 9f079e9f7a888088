# The outputs of the flake. They must evaluate both with nixpkgs and with the stand-in in offline/, which the tests use.
{ self, nixpkgs }:
let
  inherit (nixpkgs) lib;
  system = "x86_64-linux";
  pkgs = nixpkgs.legacyPackages.${system};
  # An unpacked archive has neither attribute.
  revision = self.rev or self.dirtyRev or null;
  packageFor = pkgs: pkgs.callPackage ./package.nix { inherit revision; };
  photoncloud = packageFor pkgs;
  inherit (photoncloud) services;

  # Makes a module default to the package that knows its revision, unless an overlay provides one.
  withPackage =
    module:
    { config, lib, pkgs, ... }@arguments:
    module (arguments // { pkgs = { photoncloud = packageFor pkgs; } // pkgs; });

  image = program: pkgs.callPackage ./image.nix { inherit photoncloud program; };
  images = lib.listToAttrs (
    map (program: lib.nameValuePair "${program}-image" (image program)) (services ++ [ "photon" ])
  );

  # The keys let the module system recognize two imports of one module.
  serviceModule = service: {
    key = "photoncloud/${service}";
    imports = [ (withPackage (import ./module.nix service)) ];
  };
  nodeModule = {
    key = "photoncloud/node";
    imports = [ (withPackage (import ./node.nix)) ];
  };
in
{
  packages.${system} = images // {
    inherit photoncloud;
    default = photoncloud;
  };

  overlays.default = final: prev: { photoncloud = packageFor final; };

  nixosModules = lib.genAttrs services serviceModule // {
    node = nodeModule;
    default.imports = map serviceModule services ++ [ nodeModule ];
  };

  devShells.${system}.default = pkgs.mkShell {
    # The compiler, and the build tools of RocksDB.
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
}
