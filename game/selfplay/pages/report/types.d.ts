// The data that `riftmesh report` puts into its page.

import type { Chart } from "../chart.js";
import type { Curve } from "../curves.js";

export interface FolderFacts {
  configuration: string;
  games: number;
  moves_mean: number;
  networks: number;
  matches: number;
  /** One for each training. */
  losses: unknown[];
  /** An infinite error is null. */
  ratings: { player: string; elo: number; standard_error: number | null; games: number }[];
  charts: Chart[];
}

export interface Report {
  cluster?: Curve[];
  folder?: FolderFacts[];
}
