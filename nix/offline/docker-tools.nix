# A stand-in for dockerTools. It writes uncompressed archives in the format of `docker save`.
{ script }:
let
  pack = "tar --sort=name --mtime=@1 --numeric-owner --owner=0 --group=0";

  # A package, the host's programs that it links to, and their shared libraries.
  packageLayer =
    package:
    script "${package.name}-layer" { inherit package; } ''
      for program in $(realpath --quiet --canonicalize-existing "$package"/bin/* | sort --unique); do
        [[ $program == "$package"/* ]] || echo "$program"
        ldd "$program" | grep --only-matching '/[^ ]*' || true
      done | sort --unique | cut --characters=2- > host-files
      mkdir "$out"
      ${pack} --create --file "$out/layer.tar" --directory / "''${package#/}"
      ${pack} --append --file "$out/layer.tar" --dereference --directory / --files-from "$PWD/host-files"
      sha256sum "$out/layer.tar" | head --bytes=64 > "$out/checksum"
    '';
in
{
  buildLayeredImage =
    {
      name,
      tag,
      contents,
      fakeRootCommands,
      config,
    }:
    script "${baseNameOf name}.tar"
      {
        inherit contents;
        layers = map packageLayer contents;
        containerConfig = builtins.toJSON config;
      }
      ''
        mkdir root image
        for package in $contents; do
          cp --recursive --symbolic-link --no-clobber --no-preserve=mode "$package/." root
        done

        # As under fakeroot, owners change only in the archive.
        declare -A owners
        chown() { owners[$2]=$1; }
        cd root
        ${fakeRootCommands}
        cd ../image
        ${pack} --create --file root.tar --directory ../root --exclude-from <(printf '%s\n' "''${!owners[@]}") .
        for path in "''${!owners[@]}"; do
          owner=''${owners[$path]}
          ${pack} --append --file root.tar --owner="''${owner%:*}" --group="''${owner#*:}" --directory ../root "$path"
        done

        for layer in $layers; do
          checksum=$(< "$layer/checksum")
          ln -s "$layer/layer.tar" "$checksum.tar"
          files+="\"$checksum.tar\","
          digests+="\"sha256:$checksum\","
        done
        digests+="\"sha256:$(sha256sum root.tar | head --bytes=64)\""
        printf '{"architecture":"amd64","os":"linux","config":%s,"rootfs":{"type":"layers","diff_ids":[%s]}}' \
          "$containerConfig" "$digests" > config.json
        printf '[{"Config":"config.json","RepoTags":["${name}:${tag}"],"Layers":[%s"root.tar"]}]' "$files" > manifest.json
        ${pack} --create --file "$out" --dereference .
      '';
}
