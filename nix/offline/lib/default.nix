# Functions on values, with the names and the meaning that they have in nixpkgs' lib. Whatever is not here, nix/ does not use.
let
  lib = {
    inherit (builtins)
      attrNames
      concatLists
      concatMap
      concatStringsSep
      elem
      filter
      head
      isAttrs
      isBool
      isFloat
      isFunction
      isInt
      isList
      isString
      listToAttrs
      mapAttrs
      ;

    importJSON = file: builtins.fromJSON (builtins.readFile file);
    importTOML = file: builtins.fromTOML (builtins.readFile file);

    nameValuePair = name: value: { inherit name value; };
    genAttrs = names: make: lib.listToAttrs (map (name: lib.nameValuePair name (make name)) names);
    mapAttrsToList = make: set: map (name: make name set.${name}) (lib.attrNames set);
    mapAttrs' = make: set: lib.listToAttrs (lib.mapAttrsToList make set);
    filterAttrs =
      keep: set: removeAttrs set (lib.filter (name: !keep name set.${name}) (lib.attrNames set));

    optionalAttrs = condition: set: if condition then set else { };
    optionalString = condition: text: if condition then text else "";
    toUpper =
      let
        letters = text: builtins.genList (place: builtins.substring place 1 text) (builtins.stringLength text);
      in
      builtins.replaceStrings (letters "abcdefghijklmnopqrstuvwxyz") (letters "ABCDEFGHIJKLMNOPQRSTUVWXYZ");
    removeSuffix =
      suffix: text:
      let
        length = builtins.stringLength text - builtins.stringLength suffix;
      in
      if length >= 0 && builtins.substring length (-1) text == suffix then
        builtins.substring 0 length text
      else
        text;

    getBin = package: package.bin or package;
    isDerivation = value: value.type or null == "derivation";
    licenses.asl20.spdxId = "Apache-2.0";

    types = import ./types.nix lib;
  }
  // import ./modules.nix lib;
in
lib
