# Types of options: what they accept (`check`), and what becomes of several definitions (`merge`).
lib:
let
  inherit (lib) mkOptionType;

  plain = name: description: check: mkOptionType { inherit name description check; };

  between =
    least: most:
    plain "intBetween" "integer between ${toString least} and ${toString most} (both inclusive)" (
      value: lib.isInt value && least <= value && value <= most
    );

  # The definitions of what is inside of a list or a set.
  inside = place: type: definitions: (lib.mergeDefinitions place type definitions).value;

  types = {
    bool = plain "bool" "boolean" lib.isBool;
    number = plain "number" "signed integer or floating point number" (
      value: lib.isInt value || lib.isFloat value
    );
    str = plain "str" "string" lib.isString;
    lines = types.str // {
      merge = _place: definitions: lib.concatStringsSep "\n" (map (definition: definition.value) definitions);
    };
    port = between 0 65535;
    path = plain "path" "path" (value: builtins.isPath value || (lib.isString value && builtins.substring 0 1 value == "/"));
    package = plain "package" "package" lib.isDerivation;
    enum =
      values: plain "enum" "one of ${lib.concatStringsSep ", " (map builtins.toJSON values)}" (
        value: lib.elem value values
      );
    ints = {
      inherit between;
      unsigned = plain "unsignedInt" "unsigned integer, meaning >=0" (value: lib.isInt value && value >= 0);
    };

    nullOr =
      type:
      type
      // {
        description = "null or ${type.description}";
        check = value: value == null || type.check value;
        merge =
          place: definitions:
          let
            nothing = lib.filter (definition: definition.value == null) definitions;
          in
          if nothing == [ ] then
            type.merge place definitions
          else if nothing == definitions then
            null
          else
            lib.refuse place "is null in one place and something in another" definitions;
      };

    either =
      first: second:
      plain "either" "${first.description} or ${second.description}" (
        value: first.check value || second.check value
      );

    listOf =
      type:
      mkOptionType {
        name = "listOf";
        description = "list of ${type.description}";
        check = lib.isList;
        merge =
          place: definitions:
          let
            each = definition: map (value: definition // { inherit value; }) definition.value;
            elements = lib.concatMap each definitions;
            wanted = lib.filter (element: lib.discharge element != [ ]) elements;
          in
          map (element: inside (place ++ [ "*" ]) type [ element ]) wanted;
      };

    attrsOf =
      type:
      mkOptionType {
        name = "attrsOf";
        description = "attribute set of ${type.description}";
        check = lib.isAttrs;
        merge =
          place: definitions:
          let
            named = lib.zipDefinitions definitions;
            wanted = lib.filterAttrs (_name: inner: lib.concatMap lib.discharge inner != [ ]) named;
          in
          lib.mapAttrs (name: inside (place ++ [ name ]) type) wanted;
      };

    submodule =
      module:
      mkOptionType {
        name = "submodule";
        description = "submodule";
        check = value: lib.isAttrs value || lib.isFunction value;
        merge =
          place: definitions:
          let
            modules = map (definition: {
              _file = definition.file;
              config = definition.value;
            }) definitions;
          in
          (lib.evalModules {
            modules = [ module ] ++ modules;
            prefix = place;
          }).config;
      };
  };
in
types
