// The parts of the API's answers that the board reads, which `/v1/openapi.json` describes, and the page's own types.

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
}

export interface Cell extends Piece {
  cap: number;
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
  positions?: string[];
  error?: string;
}

export interface BoardRequest {
  configuration: string;
  moves: string[];
  line?: string[];
  positions?: boolean;
  partial?: boolean;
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
  /** The number of moves after which its review is open. */
  review?: number;
}

/** What an address names: a game, or a lesson by its number from 1. */
export type Place = SavedGame | { lesson: number };

/** What moves achieved for their player. */
export interface Effects {
  captured: number;
  turned: number;
  gained: number;
  scored: number;
}

/** A move that was played, between two positions. */
export interface Step extends Move, Effects {
  before: string;
  after: string;
}

/** A costly move, with its player's chance to win after it and after the better one. */
export interface Mistake {
  /** The number of moves before it. */
  index: number;
  played: Step;
  playedChance: number;
  better: Move;
  betterChance: number;
}

/** A button. */
export interface Action {
  label: string;
  run: () => void;
  /** The move that it plays. */
  move?: string;
  shortcut?: string;
  /** An SVG path that is shown in place of the label. */
  icon?: string;
  isPrimary?: boolean;
  isDisabled?: boolean;
}

/** A move that is pointed out on the board. */
export interface Suggestion {
  move: Move;
  kind: "best" | "other" | "mistake";
  label: string;
}

/** What the page asks or tells. */
export interface Prompt {
  heading: string;
  /** What has just happened. */
  news?: string;
  text?: string;
  tone?: "advice" | "refusal";
  actions: Action[];
}

/** What a game, a review or a lesson may ask of the page. */
export interface Host {
  show: () => void;
  /** Shows only how far a review has come, which is cheaper. */
  showProgress: () => void;
  /** Goes to another view of the same game. */
  open: (place: Place) => void;
  /** Goes to something new, from which the browser's Back button returns. */
  start: (place: Place) => void;
  leaveLessons: () => void;
}
