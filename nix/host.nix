# What PlasmaVMC and PrismNET need from a NixOS host. The service modules and the node module share it.
{
  config,
  lib,
  pkgs,
}:
let
  inherit (config.networking) firewall nftables;
  # Older NixOS releases have no `backend` option.
  backend = firewall.backend or (if nftables.enable then "nftables" else "iptables");
  checksReversePathWith = name: backend == name && firewall.checkReversePath != false;

  # OVMFFull requires SMM, which only instances with Secure Boot have.
  plainOvmf = pkgs.OVMF.override {
    fdSize4MB = true;
    tpmSupport = true;
  };
in
{
  # The programs that each service starts.
  tools = {
    plasmavmc = [
      pkgs.bzip2
      pkgs.curl
      pkgs.gzip
      pkgs.qemu
      pkgs.swtpm
      pkgs.xz
      pkgs.zstd
    ];
    prismnet = [
      pkgs.iproute2
      pkgs.iptables
      pkgs.nftables
      pkgs.wireguard-tools
    ];
  };

  # UEFI firmware under Debian's file names, which PlasmaVMC expects.
  ovmfDir = pkgs.runCommand "photoncloud-ovmf" { } ''
    mkdir "$out"
    ln -s ${plainOvmf.fd}/FV/OVMF_CODE.fd "$out/OVMF_CODE_4M.fd"
    ln -s ${plainOvmf.fd}/FV/OVMF_VARS.fd "$out/OVMF_VARS_4M.fd"
    ln -s ${pkgs.OVMFFull.fd}/FV/OVMF_CODE.fd "$out/OVMF_CODE_4M.secboot.fd"
    ln -s ${pkgs.OVMFFull.fd}/FV/OVMF_VARS.ms.fd "$out/OVMF_VARS_4M.ms.fd"
  '';

  networking = {
    # The host must not take addresses or routes from a tenant's network.
    dhcpcd.denyInterfaces = [
      "pn*"
      "pv*"
    ];
    # Replies from instances arrive on the pnh* links, which have no routes and so fail the reverse-path check.
    # So does decrypted VXLAN on prismwg*, because the check ignores routing rules that match ports.
    firewall.extraCommands = lib.mkIf (checksReversePathWith "iptables") ''
      iptables -w -t mangle -I nixos-fw-rpfilter -i pnh+ -j RETURN
      iptables -w -t mangle -I nixos-fw-rpfilter -i prismwg+ -j RETURN
      ip6tables -w -t mangle -I nixos-fw-rpfilter -i prismwg+ -j RETURN 2> /dev/null || true # IPv6 may be disabled.
    '';
    firewall.extraReversePathFilterRules = lib.mkIf (checksReversePathWith "nftables") ''
      iifname { "pnh*", "prismwg*" } accept
    '';
    # PrismNET admits load balancers' subnet addresses and NAT in iptables, which cannot override another table.
    firewall.extraInputRules = lib.mkIf (backend == "nftables") ''
      iifname "pnh21*" accept
    '';
    firewall.extraForwardRules = lib.mkIf (backend == "nftables") ''
      iifname "pnh20000ffe" accept
      oifname "pnh20000ffe" accept
    '';
  };
}
