// The data that `riftmesh report` puts into its page.

import type { Curve } from "../curves.js";

/** Losses by head and step. */
type Losses = Record<string, Record<string, number>>;

export interface FolderFacts {
  configuration: string;
  games: number;
  moves_mean: number;
  networks: number;
  matches: number;
  /** One for each training, the best first. */
  losses: { name: string; training: Losses; validation: Losses }[];
  /** An infinite error is null. */
  ratings: { player: string; elo: number; standard_error: number | null; games: number }[];
  /** The start, the end and the games of each bin. */
  lengths: [number, number, number][];
  calibration: { expected: number; won: number }[];
}

export interface Report {
  cluster?: Curve[];
  folder?: FolderFacts[];
}
