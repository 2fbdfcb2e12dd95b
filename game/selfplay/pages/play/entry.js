// Enters a move cell by cell. The server decides what is legal; this module only narrows its choices down.

/** @import { Board, Choice } from "./types" */
import { capitalize } from "../dom.js";
import { counted } from "../format.js";
import { phaseOf } from "./steps.js";
import { riskyMoves } from "./warnings.js";

export const SKIP_PLACEMENT = "sp";

/** The question before a move is confirmed, by the first letter of its notation. */
const QUESTIONS = {
  L: "Collapse your line",
  O: "Collapse your line",
  T: "Take this region?",
  E: "Pay with this stack",
  F: "Give up the cap of this stack",
  R: "Recover like this?",
};

/** @param {Choice} choice */
const movesStack = ({ move }) => /^[MCK]/.test(move);

/** @param {Choice} choice */
const takesRegion = ({ move }) => move.startsWith("T");

/**
 * Regions with walls of different colours may differ only in which markers are inside. Taking them comes to the same.
 * @type {(choice: Choice, index: number, all: Choice[]) => boolean}
 */
const isNew = (choice, index, all) =>
  !takesRegion(choice) || all.findIndex(({ area }) => `${area}` === `${choice.area}`) === index;

export class Entry {
  /** @type {number[]} The cells picked so far. */
  picked = [];
  /** @type {number[]} The first cell, if there is no other to begin with. */
  #given = [];

  /** @type {Choice[]} */
  #choices;

  /**
   * @param {Board} board
   * @param {boolean} isOpen false while it is nobody's turn at this screen
   */
  constructor(board, isOpen) {
    this.board = board;
    this.isPlacing = phaseOf(board.position) === "RP";
    this.#choices = isOpen ? [...stacksToMove(board), ...board.choices.filter(isNew)] : [];
    /** The moves after which another player can win. */
    this.risky = isOpen ? riskyMoves(board) : new Set();
    const first = new Set(this.targets);
    const landsAtOnce = this.#choices.some((choice) => movesStack(choice) && choice.picks.length === 1);
    if (first.size === 1 && !this.isPlacing && !landsAtOnce) this.#given = [...first];
    this.picked = [...this.#given];
  }

  /** True once the person has picked a cell. */
  get hasBegun() {
    return this.picked.length > this.#given.length;
  }

  /** The choices that agree with the cells picked so far. */
  get candidates() {
    return this.#agreeingWith(this.picked);
  }

  get targets() {
    return this.candidates.flatMap(({ picks }) => picks[this.picked.length]?.cell ?? []);
  }

  /** The targets from which only risky moves go on. */
  get riskyTargets() {
    const isSafe = (/** @type {Choice} */ { move }) => !this.risky.has(move);
    const safe = new Set(this.candidates.filter(isSafe).map(({ picks }) => picks[this.picked.length]?.cell));
    return this.targets.filter((cell) => !safe.has(cell));
  }

  /** The choices that need no further cell. */
  get complete() {
    const skips = this.hasBegun ? [] : this.#choices.filter(({ picks }) => !picks.length);
    return [...this.candidates.filter(({ picks }) => picks.length && picks.length === this.picked.length), ...skips];
  }

  /** The move that is fully entered, unless it should be confirmed because it costs or places a ring, or is risky. */
  get harmlessMove() {
    const [choice] = this.complete;
    return choice && this.#landsFreely(choice) && !this.risky.has(choice.move) ? choice.move : null;
  }

  /** @param {Choice} choice */
  #landsFreely(choice) {
    return movesStack(choice) && this.board.cells[choice.path[1]].content === "empty";
  }

  /** @param {number[]} cells */
  #agreeingWith(cells) {
    return this.#choices.filter(({ picks }) => cells.every((cell, step) => picks[step]?.cell === cell));
  }

  /**
   * Continues the move with a cell, replaces its last cell, or begins another move. Returns false if none is possible.
   * @param {number} cell
   */
  pick(cell) {
    // A strike may pay with the stack that it hits, so the same cell can come twice.
    if (this.hasBegun && cell === this.picked.at(-1) && !this.targets.includes(cell)) {
      this.unpick();
      return true;
    }
    // Any cell of a line or region stands for it.
    const areas = this.#choices.filter(({ area, picks }) => picks.length === 1 && area.includes(cell));
    const [smallest] = areas.sort((a, b) => a.area.length - b.area.length);
    const attempts = [[...this.picked, cell], [...this.picked.slice(0, -1), cell], [cell]];
    if (smallest) attempts.push([smallest.picks[0].cell]);
    const found = attempts.find((cells) => this.#agreeingWith(cells).length);
    if (found) this.picked = found;
    return Boolean(found);
  }

  unpick() {
    if (this.hasBegun) this.picked.pop();
  }

  /** @returns {{heading: string, text: string}} */
  get question() {
    const text = this.board.explanation;
    const next = this.candidates.find(({ picks }) => picks.length > this.picked.length);
    if (next) return { heading: next.picks[this.picked.length].prompt, text };
    const [choice] = this.complete;
    if (!choice?.picks.length) return { heading: "Choose what to do", text };
    if (this.#landsFreely(choice)) return { heading: "Land there all the same?", text: "This is one of those moves." };
    if (movesStack(choice)) {
      return { heading: "Land on the marker?", text: "That removes it and your top ring. The ring scores for you." };
    }
    if (!this.isPlacing) return { heading: QUESTIONS[/** @type {keyof typeof QUESTIONS} */ (choice.move[0])], text };
    if (choice.move === SKIP_PLACEMENT) {
      return { heading: "Move this stack?", text: "You can move it as it is. A higher stack has to move further." };
    }
    if (this.board.cells[choice.path[0]].content === "stack") {
      return { heading: "Add a ring?", text: "With your ring on top the stack is yours, and you move it next." };
    }
    return { heading: "How many rings?", text: "The new stack moves next, at least as many cells as it has rings." };
  }

  /**
   * Returns the label of the button that plays a complete choice.
   * @param {Choice} choice
   */
  labelOf(choice) {
    const twins = this.#twinsOf(choice);
    if (!twins.length) return this.#shortLabel(choice);
    if (takesRegion(choice)) {
      const own = choice.area.filter((cell) => !twins.every(({ area }) => area.includes(cell)));
      return `${this.#shortLabel(choice)}, among them ${own.join(", ")}`;
    }
    const needsCells = twins.some(({ words }) => words === choice.words);
    return capitalize(needsCells ? `${choice.words}: ${choice.area.join(", ")}` : choice.words);
  }

  /**
   * Returns the move that is offered for `move`, which is another one if two regions come to the same.
   * @param {string} [move]
   */
  offeredFor(move) {
    const wanted = this.board.choices.find((choice) => choice.move === move && takesRegion(choice));
    return wanted ? this.board.choices.find(({ area }) => `${area}` === `${wanted.area}`)?.move : move;
  }

  /** The cells by which the buttons' labels tell choices apart. */
  get namedCells() {
    return this.complete.flatMap((choice) => (this.#twinsOf(choice).length ? [...choice.path, ...choice.area] : []));
  }

  /** @param {Choice} choice */
  #twinsOf(choice) {
    const label = this.#shortLabel(choice);
    return this.complete.filter((other) => other !== choice && this.#shortLabel(other) === label);
  }

  /** @param {Choice} choice */
  #shortLabel(choice) {
    const { move, words, picks, path, area } = choice;
    const cell = this.board.cells[path[0]];
    if (move === SKIP_PLACEMENT && picks.length) return "Move this stack";
    if (movesStack(choice)) return "Land there";
    if (move.startsWith("P")) return cell.content === "stack" ? "Add a ring" : counted(Number(move.at(-1)), "ring");
    if (/^L|=all$/.test(move)) return `Collapse ${area.length} for a ring`;
    if (move.startsWith("O")) return `Collapse ${area.length} for free`;
    if (takesRegion(choice)) return `Take ${counted(area.length, "cell")}`;
    if (move.startsWith("EL")) return "Give up the top ring";
    if (move.startsWith("ER")) return "Give up a buried ring";
    if (/^(ET|F)/.test(move)) return `Give up ${counted(cell.cap, "ring")}`;
    return move === "st" ? "Take none" : capitalize(words);
  }
}

/**
 * Offers to skip the placement on each of the player's stacks, because people choose a stack in order to move it.
 * @type {(board: Board) => Choice[]}
 */
function stacksToMove({ choices, cells, to_move }) {
  const skip = choices.find(({ move }) => move === SKIP_PLACEMENT);
  if (!skip) return [];
  return cells.flatMap(({ content, seat }, cell) =>
    content === "stack" && seat === to_move
      ? { ...skip, picks: [{ cell, prompt: "Place rings or move a stack" }] }
      : [],
  );
}
