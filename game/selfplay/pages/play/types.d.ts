// The parts of the API's answers that the board reads, which `/v1/openapi.json` describes, and the page's own types.

export interface Move {
  move: string;
  seat: number;
  words: string;
  path: number[];
}

export interface PlayedMove extends Move {
  turn: number;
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

export type Rule =
  | "ring_elimination"
  | "territory_control"
  | "lps_material"
  | "lps_rounds"
  | `stalemate_${"territory" | "elimination" | "markers" | "last_actor"}`;

export interface NearEnding {
  seat: number;
  rule: Rule;
  cause: "chance" | "threat" | "choice" | "slip" | "countdown";
  line?: Move[];
  moves?: string[];
  rounds?: number;
}

export interface Board {
  position: string;
  hexagonal: boolean;
  cells: Cell[];
  seats: { hand: number; eliminated: number; territory: number }[];
  rings_to_win: number;
  territory_to_win: number;
  line_length: number;
  turn: number;
  to_move: number | null;
  anchor: number | null;
  winner: number | null;
  rule: Rule | null;
  last_region: { cells: number[]; wall: number[]; absent: number[] } | null;
  explanation: string;
  choices: Choice[];
  history: PlayedMove[];
  line: Move[];
  positions?: string[];
  warnings?: { endings: NearEnding[]; is_complete: boolean };
  puzzle?: { state: "open" | "met" | "missed" | "undecided"; line: Move[] };
  error?: string;
}

export interface BoardRequest {
  configuration: string;
  start?: string;
  moves: string[];
  warnings?: boolean;
  goal?: string;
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
  /** True while a game between engines waits. */
  isPaused?: boolean;
  /** The first position, if that is not the empty board. */
  start?: string;
  moves: string[];
  /** The number of moves after which its review is open. */
  review?: number;
  /** The moves that the review tries from there. */
  variation?: string[];
}

/** What an address names: a game, a lesson by its number from 1, or a puzzle by its goal and position. */
export type Place = SavedGame | { lesson: number } | { puzzle: string };

/** A lesson or a puzzle. */
export interface Plan {
  kind: "lesson" | "puzzle";
  title: string;
  place: Place;
  previous?: Place;
  next?: Place;
  /** What follows the last lesson, by the labels of its buttons. */
  sequels?: Record<string, Place>;
  /** The game up to the turn. */
  game: SavedGame;
  heading: string;
  rule: string;
  /** With a goal, the server judges the turn and gives the hints. */
  goal?: string;
  /** Without one, the moves for hints, and the judge. */
  solution?: string;
  isSolvedBy?: (turn: Step[], board: Board) => boolean;
  /** What is said after a success. */
  moral: string;
  /** What is said after a failure. */
  tip: string;
}

/** What moves achieved for their player. */
export interface Effects {
  captured: number;
  turned: number;
  gained: number;
  scored: number;
}

/** A move that was played, between two positions. */
export interface Step extends PlayedMove, Effects {
  before: string;
  after: string;
}

/** A costly turn, with its player's chance to win after it and after the better one. */
export interface Mistake {
  /** The number of moves before it. */
  index: number;
  seat: number;
  played: Step[];
  playedChance: number;
  better: Move[];
  /** The position after the better turn. */
  betterEnd: string;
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
  /** True if another player can win after its move. */
  isRisky?: boolean;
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
  /** Whose turn it is, if the heading does not say so. */
  whose?: string;
  /** What has just happened. */
  news?: string;
  text?: string;
  tone?: "advice" | "refusal";
  actions: Action[];
}

/** What a game, a review or an exercise may ask of the page. */
export interface Host {
  show: () => void;
  /** True unless the person has turned warnings off. */
  warns: () => boolean;
  /** Shows only how far a review has come, which is cheaper. */
  showProgress: () => void;
  /** Goes to a neighbouring lesson or puzzle. */
  open: (place: Place) => void;
  /** Goes to something new, from which the browser's Back button returns. */
  start: (place: Place) => void;
  /** Goes from a lesson or a puzzle to the game that was open before. */
  returnToGame: () => void;
}
