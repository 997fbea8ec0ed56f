// By default, the generator looks for a tsconfig.json above its own folder, which is shared by all tests.
export default { output: { path: "hey-api", tsConfigPath: `${process.cwd()}/tsconfig.json` } };
