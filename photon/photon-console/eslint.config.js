import js from "@eslint/js";
import globals from "globals";

const MARKUP_SINKS = "/innerHTML|outerHTML|insertAdjacentHTML|srcdoc/i";

export default [
  { ignores: ["web/vendor"] },
  js.configs.recommended,
  {
    languageOptions: { globals: globals.browser },
    rules: {
      eqeqeq: "error",
      "prefer-const": "error",
      "max-lines": ["error", 600],
      "no-restricted-syntax": [
        "error",
        {
          selector: `Identifier[name=${MARKUP_SINKS}], TemplateElement[value.raw=${MARKUP_SINKS}]`,
          message: "Users' text must stay text: render it through a template.",
        },
      ],
    },
  },
  { files: ["browser-tests/**", "generate-types.js"], languageOptions: { globals: globals.node } },
];
