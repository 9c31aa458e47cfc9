// Compiles the standard input like Metro does for Hermes, with the plugins of React Native's Babel preset that change behaviour.

const { readFileSync } = require("node:fs");
const { transformSync } = require("@babel/core");

const loose = { loose: true };
const plugins = [
  ["transform-block-scoping"],
  ["proposal-class-properties", loose],
  ["proposal-private-methods", loose],
  ["proposal-private-property-in-object", loose],
  ["transform-modules-commonjs", { strictMode: false }],
  ["transform-classes"],
  ["transform-arrow-functions"],
  ["transform-destructuring", { useBuiltIns: true }],
  ["proposal-async-generator-functions"],
  ["transform-async-to-generator"],
].map(([name, options]) => [require(`@babel/plugin-${name}`), options]);

const parserOpts = { allowReturnOutsideFunction: true };
console.log(transformSync(readFileSync(0, "utf8"), { plugins, parserOpts, configFile: false }).code);
