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

  # A package of Debian's.
  installed = name: script name { } ''mkdir "$out"; ln -s /usr/bin "$out/bin"'';

  packages = {
    callPackage =
      file: given:
      let
        function = import file;
        wanted = lib.mapAttrs (name: _hasDefault: packages.${name}) (
          removeAttrs (builtins.functionArgs function) (lib.attrNames given)
        );
      in
      function (wanted // given);

    inherit lib;
    runCommand = script;
    cacert = script "cacert" { } ''install -D -m 644 /etc/ssl/certs/ca-certificates.crt "$out/etc/ssl/certs/ca-bundle.crt"'';

    # The program is built already: there is no compiler here, and no registry of crates.
    rustPlatform = {
      bindgenHook = installed "bindgen-hook";
      buildRustPackage =
        {
          pname,
          version,
          src,
          cargoLock,
          cargoBuildFlags,
          nativeBuildInputs,
          doCheck,
          postInstall,
          passthru,
          meta,
        }:
        assert builtins.pathExists cargoLock.lockFile;
        assert lib.elem system meta.platforms;
        passthru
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
          strip "$program" -o "$out/bin/${meta.mainProgram}"
          ${postInstall}
        '';
    };

    # An archive as `docker save` writes it, in one layer. The libraries of this machine are not in it.
    dockerTools.buildLayeredImage =
      {
        name,
        tag,
        contents,
        fakeRootCommands,
        config,
      }:
      script "${builtins.replaceStrings [ "/" ] [ "-" ] name}.tar" {
        inherit contents;
        image = builtins.toJSON {
          inherit config;
          architecture = "amd64";
          os = "linux";
        };
        passAsFile = [ "image" ];
      } ''
        pack() { tar --create --sort=name --mtime=@1 --numeric-owner "$@"; }
        mkdir root image
        packages=()
        cd root
        for package in $contents; do
          cp -rs --no-clobber "$package/." .
          packages+=("''${package#/}")
        done
        ${fakeRootCommands}
        cd ..
        pack --directory "$PWD/root" . --directory / "''${packages[@]}" > image/layer.tar
        layer=$(sha256sum image/layer.tar | cut -d " " -f 1)
        sed "s/}$/,\"rootfs\":{\"type\":\"layers\",\"diff_ids\":[\"sha256:$layer\"]}}/" "$imagePath" > image/config.json
        echo '[{"Config":"config.json","RepoTags":["${name}:${tag}"],"Layers":["layer.tar"]}]' > image/manifest.json
        pack --directory image . > "$out"
      '';

    mkShell =
      { inputsFrom, packages }:
      script "shell" { inputs = packages ++ lib.concatMap (package: [ package.src ]) inputsFrom; } ''echo "$inputs" > "$out"'';
  }
  // lib.genAttrs [ "clippy" "coreutils" "iproute2" "iptables" "nftables" "qemu" "rust-analyzer" "rustfmt" ] installed;
in
packages
