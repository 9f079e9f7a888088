# A stand-in for nixpkgs, for machines that cannot reach it: just what nix/ uses, with the same kinds of errors.
#
#     nix flake check --override-input nixpkgs path:./nix/offline
#
# It compiles nothing. The file `built` beside this one says where the program `photon` is.
{
  description = "A stand-in for nixpkgs";

  outputs =
    { self }:
    let
      system = "x86_64-linux";
      pkgs = import ./packages.nix { inherit lib system; };
      lib = import ./lib // {
        nixosSystem =
          { modules, system }:
          lib.evalModules {
            modules = modules ++ [ ./nixos.nix ];
            specialArgs = { inherit pkgs; };
          };
      };
    in
    {
      inherit lib;
      legacyPackages.${system} = pkgs;
    };
}
