# The one program `photon`, and links to it by which it is each of the servers.
{
  lib,
  rustPlatform,
  coreutils,
  # The commit that `--version` and `status` show.
  revision ? null,
}:
let
  manifest = lib.importTOML ../Cargo.toml;
  # Every service has a file of its settings.
  services = map (lib.removeSuffix ".json") (lib.attrNames (builtins.readDir ./settings));
  # The compiler reads none of these.
  unused = map toString [
    ../flake.lock
    ../flake.nix
    ./.
  ];
in
rustPlatform.buildRustPackage {
  pname = "photoncloud";
  inherit (manifest.workspace.package) version;

  src = builtins.path {
    path = ../.;
    name = "photoncloud-source";
    filter = path: _type: !(lib.elem path unused);
  };
  cargoLock.lockFile = ../Cargo.lock;
  cargoBuildFlags = [
    "--package"
    "photon"
  ];
  env = lib.optionalAttrs (revision != null) { PHOTON_COMMIT = revision; };
  # RocksDB's bindings are made by libclang.
  nativeBuildInputs = [ rustPlatform.bindgenHook ];
  # `cargo xtask test` runs the tests. Many need root, and networks of their own.
  doCheck = false;

  postInstall = ''
    # The same files as in xtask/xtask/src/package/protos.rs.
    mkdir -p "$out/share/photon/proto"
    cp -r --no-preserve=mode "$src"/*/*-proto/proto/photon "$src"/common/*/proto/photon "$out/share/photon/proto"
    pushd "$out"
    mkdir -p lib/systemd/system share/man/man1 share/bash-completion/completions \
      share/fish/vendor_completions.d share/zsh/site-functions
    ln -s photon bin/plasmavmc-guard
    for service in ${toString services}; do
      ln -s photon "bin/$service"
      sed -e "s|/usr/local/bin/|$out/bin/|" -e "s|/bin/kill |${coreutils}/bin/kill |" \
        "${./systemd}/$service.service" > "lib/systemd/system/$service.service"
    done
    for program in photon ${toString services}; do
      "bin/$program" man share/man/man1
      "bin/$program" completions bash > "share/bash-completion/completions/$program"
      "bin/$program" completions fish > "share/fish/vendor_completions.d/$program.fish"
      "bin/$program" completions zsh > "share/zsh/site-functions/_$program"
    done
    popd
  '';

  passthru = { inherit services; };

  meta = {
    description = "Private cloud in one program";
    license = lib.licenses.asl20;
    mainProgram = "photon";
    platforms = [ "x86_64-linux" ];
  };
}
