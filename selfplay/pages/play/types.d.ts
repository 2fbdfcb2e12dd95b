// The parts of the API's answers that the board reads; `/v1/openapi.json` describes them.

export interface Move {
  move: string;
  seat: number;
  words: string;
  path: number[];
}

export interface Choice extends Move {
  picks: { cell: number; prompt: string }[];
  area: number[];
}

export interface Piece {
  content: "empty" | "marker" | "stack" | "territory";
  seat: number | null;
  rings: number[];
  cap: number;
}

export interface Cell extends Piece {
  x: number;
  y: number;
}

export interface Board {
  position: string;
  hexagonal: boolean;
  cells: Cell[];
  seats: { hand: number; eliminated: number; territory: number }[];
  rings_to_win: number;
  territory_to_win: number;
  line_length: number;
  to_move: number | null;
  anchor: number | null;
  winner: number | null;
  explanation: string;
  choices: Choice[];
  history: Move[];
  line: Move[];
}

export interface BoardRequest {
  configuration: string;
  moves: string[];
  line?: string[];
}

export interface Model {
  configuration: string;
  name: string;
  hash: string | null;
}

export interface MoveRequest {
  position: string;
  level?: number;
  seed?: number;
  territory?: boolean;
}

export interface Analysis {
  move: string;
  probabilities: { move: string; probability: number }[];
  values: number[];
  line: string[];
  model: Model;
  territory?: number[][];
}

export interface Prediction {
  values: number[];
}

/** A game as it is saved. `levels` has each seat's engine level, or 0 for a person. */
export interface SavedGame {
  configuration: string;
  levels: number[];
  moves: string[];
}
