# Makes options of what a service says of its settings: `SERVICE serve --print-schema`, a JSON Schema.
{
  lib,
  descriptions ? { },
}:
let
  inherit (lib) mkOption types;

  # A section that is there whether or not it is written down.
  isAlways = setting: setting ? properties && setting ? default;

  options =
    path: section:
    lib.mapAttrs (
      name: option (path ++ [ name ]) (lib.elem name (section.required or [ ]))
    ) section.properties;

  option =
    path: isNeeded: setting:
    let
      type = typeOf path setting;
      key = lib.concatStringsSep "." path;
      description = "`${key}`: ${descriptions.${key} or "see `docs/reference/configuration.md`"}.";
    in
    if isAlways setting then
      options path setting
    else if isNeeded then
      mkOption { inherit description type; }
    else
      mkOption {
        type = types.nullOr type;
        default = null;
        description =
          description
          + lib.optionalString (setting ? default) " If it is null, that is `${builtins.toJSON setting.default}`.";
      };

  typeOf =
    path: setting:
    if setting ? enum then
      types.enum setting.enum
    else if setting.writeOnly or false then
      secret
    else if lib.isList setting.type then
      # A text that may be written as a number.
      types.either types.str types.number
    else
      {
        array = types.listOf (typeOf path setting.items);
        boolean = types.bool;
        integer =
          if setting ? maximum then types.ints.between setting.minimum setting.maximum else types.ints.unsigned;
        number = types.number;
        object =
          if setting ? properties then
            types.submodule { options = options path setting; }
          else
            types.attrsOf (typeOf path setting.additionalProperties);
        # Public files may come from the Nix store.
        string = if lib.elem (toString path) [ "tls ca" "tls cert" ] then types.either types.str types.path else types.str;
      }
      .${setting.type};

  secret = lib.mkOptionType {
    name = "secret";
    description = "secret, which goes into environmentFile: everybody can read the Nix store";
    check = _value: false;
  };

  written =
    value:
    if lib.isList value then
      map written value
    else if lib.isAttrs value then
      lib.mapAttrs (_name: written) (lib.filterAttrs (_name: inner: inner != null) value)
    else
      value;

  secrets =
    path: section: value:
    lib.concatLists (
      lib.mapAttrsToList (
        name: setting:
        if setting.writeOnly or false then
          [ (path ++ [ name ]) ]
        else if setting ? properties && value.${name} or null != null then
          secrets (path ++ [ name ]) setting value.${name}
        else
          [ ]
      ) section.properties
    );
in
{
  options = options [ ];

  # What was written down, without the options that nobody has set.
  inherit written;

  # Paths of the secrets that sections which are there have.
  secrets = secrets [ ];
}
