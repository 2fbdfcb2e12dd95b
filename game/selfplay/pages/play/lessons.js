// Five lessons of one turn each. A lesson is a saved game in which Blue is to move, so the real rules apply.

/** @import { Action, Board, Host, Prompt, SavedGame, Step, Suggestion } from "./types" */
import { ICONS } from "./icons.js";
import { totalEffects } from "./steps.js";
import { Table } from "./table.js";
import { describeEffects } from "./words.js";

/**
 * @typedef {object} LessonPlan
 * @property {string} title
 * @property {string} setup the moves before the lesson
 * @property {string} heading
 * @property {string} rule
 * @property {string} solution one way to do it, for hints
 * @property {(turn: Step[]) => boolean} isSolvedBy
 * @property {string} moral what is said after a success
 * @property {string} tip what is said after a failure
 */

/** @type {LessonPlan[]} */
const PLANS = [
  {
    title: "Moving",
    setup: "",
    heading: "Place rings, then move them",
    rule: "Choose any cell and put up to three rings on it. That stack then moves in a straight line, at least as many cells as it has rings.",
    solution: "P29x2 M29-32",
    isSolvedBy: () => true,
    moral:
      "That was a whole turn. Every move leaves a marker where it began. Later you may move a stack without placing rings.",
    tip: "",
  },
  {
    title: "Markers",
    setup: "P29x1 M29-27 P30x1 M30-4 P27x1",
    heading: "Pass over both markers",
    rule: "Passing over another player's marker makes it yours. Passing over your own makes it your territory, for good. 31 cells of territory win.",
    solution: "M27-32",
    isSolvedBy: (turn) => totalEffects(turn).turned > 0 && totalEffects(turn).gained > 0,
    moral: "Nothing can move onto territory or over it. Landing on a marker is different: that costs your top ring.",
    tip: "Move along the middle row, and land on an empty cell behind both markers.",
  },
  {
    title: "Capturing",
    setup: "P27x1 M27-28 P47x1 M47-30 sc P28x1",
    heading: "Jump over the orange ring",
    rule: "A stack captures by jumping over another. Its cap, the rings of one colour at its top, must be at least as high as the other's.",
    solution: "C28x30-32",
    isSolvedBy: (turn) => totalEffects(turn).captured > 0,
    moral: "The captured ring is now at the bottom of your stack. When you can jump again, you must.",
    tip: "Choose a cell behind the orange ring, in the same row.",
  },
  {
    title: "Lines",
    setup: "P28x1 M28-29 P1x1 M1-2 sp M29-30 sp M2-3 sp M30-31 sp M3-9 P31x1",
    heading: "Leave a fourth marker in the row",
    rule: "Four of your markers in a row are a line, which becomes your territory. Move the stack away, and its marker completes this one.",
    solution: "M31-48 L28,29,30,31 EL48",
    isSolvedBy: (turn) => turn.some(({ move }) => move.startsWith("L")),
    moral: "Every ring that leaves the board on your turn scores for you, even your own. 18 rings win.",
    tip: "Move away from your markers. Passing over them or landing on one breaks the row.",
  },
  {
    title: "Regions",
    setup: "P11x1 M11-19 P56x2 M56-26 sp M19-28 P25x1 M25-17 sp M28-36 sp M17-10 sp M36-43 sp M10-9 P43x1",
    heading: "Close the wall and take the corner",
    rule: "Markers can wall off a region. If some player has no stack in it, you may take it with its wall and its rings. Move the stack to close this one.",
    solution: "M43-46 T18,26-27,35 ET46",
    isSolvedBy: (turn) => turn.some(({ move }) => move.startsWith("T")),
    moral: "Regions decide most games. Now you know enough to play.",
    tip: "Move the stack to the right, so that the wall stays whole. Then take the region.",
  },
];

/** The opponents that the last lesson offers. */
const OPPONENTS = { "Play an easy game": 3, "Play a hard one": 8 };
const CONFIGURATION = "hex8_2p";

/** @type {(number: number) => SavedGame} */
export function lessonGame(number) {
  const plan = PLANS[number - 1];
  if (!plan) throw new Error(`the lessons are numbered from 1 to ${PLANS.length}`);
  return { configuration: CONFIGURATION, levels: [0, 0], moves: plan.setup.split(" ").filter(Boolean) };
}

export class Lesson extends Table {
  #wantsHint = false;

  /**
   * @param {number} number
   * @param {Board} board the server's description of the lesson's game
   * @param {Host} host
   */
  constructor(number, board, host) {
    super(lessonGame(number), board, host);
    this.number = number;
    this.plan = PLANS[number - 1];
    this.setup = this.steps;
  }

  get #turn() {
    return this.steps.slice(this.setup.length);
  }

  get #hint() {
    return this.board.choices.find(({ move }) => this.plan.solution.split(" ").includes(move));
  }

  get place() {
    return { lesson: this.number };
  }

  get obstacle() {
    return this.board.to_move === 1 ? "" : "This lesson's turn is over.";
  }

  get goal() {
    return `Lesson ${this.number} of ${PLANS.length}: ${this.plan.title}. You are Blue.`;
  }

  /** @returns {Step[]} None, because an arrow would cover what the move did. */
  get recentSteps() {
    return [];
  }

  /** @returns {Prompt} */
  get prompt() {
    if (this.obstacle) return this.#verdict();
    const prompt = { ...super.prompt, news: "" };
    const isUntouched = !this.#turn.length && !this.entry.hasBegun;
    return isUntouched ? { ...prompt, heading: this.plan.heading, text: this.plan.rule } : prompt;
  }

  /** @returns {Prompt} */
  #verdict() {
    const again = { label: "Try again", run: () => this.goTo(this.setup) };
    if (!this.plan.isSolvedBy(this.#turn)) {
      return { heading: "Not quite", text: this.plan.tip, actions: [{ ...again, isPrimary: true }] };
    }
    const games = Object.entries(OPPONENTS).map(([label, level]) => ({
      label,
      run: () => this.host.start({ configuration: CONFIGURATION, levels: [0, level], moves: [] }),
    }));
    const next = { label: "Next lesson", run: () => this.#turnTo(1) };
    const [first, second] = this.number < PLANS.length ? [next, again] : games;
    const effects = describeEffects(this.#turn);
    const actions = [{ ...first, isPrimary: true }, second];
    return { heading: "Well done", news: effects && `You ${effects}.`, text: this.plan.moral, actions };
  }

  /** @returns {Action[]} */
  get tools() {
    const [isFirst, isLast] = [this.number === 1, this.number === PLANS.length];
    return [
      { label: "Lesson before", icon: ICONS.back, shortcut: "B", isDisabled: isFirst, run: () => this.#turnTo(-1) },
      { label: "Lesson after", icon: ICONS.forward, shortcut: "F", isDisabled: isLast, run: () => this.#turnTo(1) },
      { label: "Hint", shortcut: "H", isDisabled: !this.#hint, run: () => this.#showHint() },
      { label: "Leave", run: this.host.leaveLessons },
    ];
  }

  /** @returns {Suggestion[]} */
  get suggestions() {
    return this.#wantsHint && this.#hint ? [{ move: this.#hint, kind: "best", label: "" }] : [];
  }

  /** @param {1 | -1} direction */
  #turnTo(direction) {
    this.host.open({ lesson: this.number + direction });
  }

  #showHint() {
    this.#wantsHint = true;
    this.host.show();
  }

  reset() {
    this.#wantsHint = false;
  }
}
