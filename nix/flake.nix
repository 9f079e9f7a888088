# The same flake as ../flake.nix, for references to `./nix` and `?dir=nix`. Its lock is a copy of ../flake.lock.
{
  description = "PhotonCloud, a private cloud that you run yourself";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";

  outputs = { self, nixpkgs }: import ./outputs.nix { inherit self nixpkgs; };
}
