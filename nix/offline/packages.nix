# Packages and builders: this machine's own programs, and what makes derivations of scripts and images.
{ lib, system }:
let
  # Nix kills a builder as soon as it has closed its log, and takes it for killed if it was still about to end. So the log stays
  # open until it has ended.
  hold = "while [ -e /proc/$$ ] && ! grep -q '^State:.Z' /proc/$$/status; do sleep 0.02; done &\n";

  script =
    name: environment: text:
    derivation (
      {
        inherit name system;
        builder = "/bin/bash";
        args = [
          "-euc"
          (hold + text)
        ];
        PATH = "/usr/sbin:/usr/bin:/sbin:/bin";
      }
      // environment
    );

  # A package exposes only these programs, as links to Debian's. A link dangles if the host lacks the program.
  programs = {
    bzip2 = [ "/bin/bzip2" ];
    clippy = [ ];
    coreutils = [ "/bin/kill" ];
    curl = [ "/usr/bin/curl" ];
    gzip = [ "/bin/gzip" ];
    iproute2 = [ "/bin/ip" ];
    iptables = [ "/usr/sbin/iptables" ];
    nftables = [ "/usr/sbin/nft" ];
    qemu = [
      "/usr/bin/qemu-img"
      "/usr/bin/qemu-nbd"
      "/usr/bin/qemu-storage-daemon"
      "/usr/bin/qemu-system-x86_64"
    ];
    qemu-utils = [ "/usr/bin/qemu-img" ];
    rust-analyzer = [ ];
    rustfmt = [ ];
    swtpm = [ "/usr/bin/swtpm" ];
    wireguard-tools = [ "/usr/bin/wg" ];
    xz = [ "/usr/bin/xz" ];
    zstd = [ "/usr/bin/zstd" ];
  };
  installed =
    name: paths:
    script name { inherit paths; } ''
      mkdir -p "$out/bin"
      for path in $paths; do
        ln -s "$(realpath --canonicalize-missing "$path")" "$out/bin/''${path##*/}"
      done
    '';

  # Debian's firmware files under the names that nixpkgs gives them.
  firmware = files: {
    fd = script "OVMF-fd" { } ''
      mkdir -p "$out/FV"
      ${lib.concatStringsSep "\n" (lib.mapAttrsToList (name: file: "ln -s /usr/share/OVMF/${file} $out/FV/${name}") files)}
    '';
  };

  packages = {
    callPackage =
      file: given:
      let
        function = import file;
        available = builtins.intersectAttrs (builtins.functionArgs function) packages;
      in
      function (available // given);

    inherit lib;
    runCommand = script;
    cacert = script "cacert" { } ''install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$out/etc/ssl/certs/ca-bundle.crt"'';

    OVMF.override =
      { fdSize4MB, tpmSupport }:
      assert fdSize4MB && tpmSupport;
      firmware {
        "OVMF_CODE.fd" = "OVMF_CODE_4M.fd";
        "OVMF_VARS.fd" = "OVMF_VARS_4M.fd";
      };
    OVMFFull = firmware {
      "OVMF_CODE.fd" = "OVMF_CODE_4M.secboot.fd";
      "OVMF_VARS.ms.fd" = "OVMF_VARS_4M.ms.fd";
    };

    # The program is built already: there is no compiler here, and no registry of crates.
    rustPlatform = {
      bindgenHook = installed "bindgen-hook" [ ];
      buildRustPackage =
        {
          pname,
          version,
          src,
          cargoLock,
          cargoBuildFlags,
          env,
          nativeBuildInputs,
          doCheck,
          postInstall,
          passthru,
          meta,
        }:
        assert builtins.pathExists cargoLock.lockFile;
        assert lib.elem system meta.platforms;
        passthru
        // env
        // script "${pname}-${version}" {
          inherit pname src version;
          # Only its path: it is large, and would be hashed and copied by every command.
          program =
            if builtins.pathExists ./built then
              builtins.readFile ./built
            else
              throw "the stand-in for nixpkgs compiles nothing: write where `photon` is into ${toString ./built}";
        } ''
          mkdir -p "$out/bin"
          cp "$program" "$out/bin/${meta.mainProgram}"
          ${postInstall}
        '';
    };

    dockerTools = import ./docker-tools.nix { inherit script; };

    mkShell =
      { inputsFrom, packages }:
      script "shell" { inputs = packages ++ lib.concatMap (package: [ package.src ]) inputsFrom; } ''echo "$inputs" > "$out"'';
  }
  // lib.mapAttrs installed programs;
in
packages
