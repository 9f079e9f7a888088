# PhotonCloud for Nix and NixOS; docs/operations/nixos.md shows how to use it.
{
  description = "PhotonCloud, a private cloud that you run yourself";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";

  outputs = { self, nixpkgs }: import ./nix/outputs.nix { inherit self nixpkgs; };
}
