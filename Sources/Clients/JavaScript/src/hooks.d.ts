// Like public.d.ts, for react.js.

export * from "../react.js";
export as namespace Hooks;
