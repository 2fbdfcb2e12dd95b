/** Defined by build.js, which `cargo xtask site` writes. Paths are relative to the site's folder. */
declare const BUILD: {
  /** A hash of all files. */
  version: string;
  /** All files except the networks. */
  files: string[];
  networks: { configuration: string; name: string; hash: string }[];
  /** The manifest and the weights of each network, by its hash. */
  networkFiles: Record<string, [string, string]>;
};
