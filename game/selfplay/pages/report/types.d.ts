// The data that `riftmesh report` puts into its page.

import type { Curve } from "../curves.js";

/** The losses by head and step. */
type Heads = Record<string, Record<string, number>>;

export interface FolderFacts {
  configuration: string;
  games: number;
  moves_mean: number;
  networks: number;
  matches: number;
  /** The start, end and count of each bin. */
  lengths: number[][];
  losses: { name: string; training: Heads; validation: Heads }[];
  /** An infinite error is null. */
  ratings: { player: string; elo: number; standard_error: number | null; games: number }[];
  calibration: { expected: number; won: number; count: number }[];
}

export interface Report {
  cluster?: Curve[];
  folder?: FolderFacts[];
}
