// The scripts share one scope. The type checker sees them together, and so finds the names that none of them defines.
module.exports = [
  require("@eslint/js").configs.recommended,
  {
    files: ["*.js"],
    languageOptions: { sourceType: "script" },
    rules: { "no-undef": "off", "no-unused-vars": ["error", { vars: "local" }], eqeqeq: "error", "prefer-const": "error" },
  },
];
