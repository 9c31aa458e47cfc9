// Lets the comments of the modules name the declarations as `Public.Client` and so on, so that tsc can compare the two.

export * from "../tidings.js";
export as namespace Public;
