# What the manual's tables say of a service's settings, by their keys.
{ lib, service }:
let
  split = pattern: text: lib.filter lib.isString (builtins.split pattern text);
  names = "FLAREDB|CHAINFIRE|FLASHDNS|LIGHTNINGSTOR|FIBERLB|PRISMNET|PLASMAVMC";
  mentions = pattern: section: builtins.match ".*(${pattern}).*" (lib.toUpper (lib.head (split "\n" section))) != null;
  shared = lib.filter (section: mentions (lib.toUpper service) section || !mentions names section) (
    split "\n#+ " (builtins.readFile ../docs/reference/configuration.md)
  );
  pages =
    dir:
    map (name: builtins.readFile (dir + "/${name}")) (
      lib.filter (name: builtins.match "${service}.*[.]md" name != null) (lib.attrNames (builtins.readDir dir))
    );
  texts = pages ../docs/guides ++ pages ../docs/reference ++ shared;

  # Links lead nowhere from NixOS's manual.
  unlinked =
    text:
    lib.concatStringsSep "" (
      map (part: if lib.isList part then lib.head part else part) (builtins.split "[[]([^]]*)[]][(][^)]*[)]" text)
    );
  row =
    line:
    let
      cells = builtins.match "[|] (`[^|]*`) [|][^|]*[|] ([^|]+) [|]" line;
    in
    if cells == null then
      [ ]
    else
      map (key: lib.nameValuePair key (unlinked (builtins.elemAt cells 1))) (split "[`, ]+" (lib.head cells));
in
lib.listToAttrs (lib.concatMap row (lib.concatMap (split "\n") texts))
