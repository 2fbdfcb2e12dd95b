// What games, reviews and exercises share: a position on the board, the steps that led to it, and a move being entered.

/** @import { Action, Board, BoardRequest, Host, Place, Prompt, SavedGame, Step, Suggestion } from "./types" */
import { messageOf } from "../dom.js";
import { fetchBoard } from "./backend.js";
import { Entry, SKIP_PLACEMENT } from "./entry.js";
import { seatName } from "./pieces.js";
import { whyNot } from "./reasons.js";
import { toRequest } from "./saved.js";
import { stepsOf, toStep } from "./steps.js";
import { describeLastTurn } from "./words.js";

/** @typedef {(isCurrent: () => boolean) => Promise<void>} Load */

export class Table {
  /** Why the last cell could not be chosen. */
  refusal = "";
  error = "";
  isLoading = false;
  isClosed = false;
  /** Rises with every change, so that answers about an earlier position are dropped. */
  #version = 0;
  /** @type {Promise<unknown>} The latest request for a board. The next waits for it, so that they cannot pile up. */
  #request = Promise.resolve();
  /** @type {Promise<unknown>} The latest search of a shown position. */
  #search = Promise.resolve();
  /** @type {Load | null} The change that has not reached the board yet, such as a person's move. */
  #pending = null;
  /** True while that change is a move. */
  isMoving = false;

  /**
   * @param {SavedGame} saved
   * @param {Board} board the server's description of `saved`, with its positions
   * @param {Host} host
   */
  constructor({ configuration, levels, start, isPaused }, board, host) {
    this.configuration = configuration;
    this.levels = levels;
    this.start = start;
    this.isPaused = Boolean(isPaused) && levels.every(Boolean);
    this.host = host;
    this.board = board;
    this.steps = stepsOf(board);
    this.entry = new Entry(board, false);
  }

  /** @returns {SavedGame} The game up to the position on the board. */
  get saved() {
    const { configuration, levels, isPaused, start, steps } = this;
    return { configuration, levels, isPaused, start, moves: steps.map(({ move }) => move) };
  }

  /** @returns {Partial<BoardRequest>} What each request asks for besides the board. */
  get extras() {
    return { warnings: this.host.warns() };
  }

  /** @returns {Place} */
  get place() {
    return this.saved;
  }

  /** @returns {string} Why no move can be entered, or nothing if one can. */
  get obstacle() {
    return this.board.winner ? "The game is over." : "";
  }

  /** The line above the board. */
  get goal() {
    const people = this.levels.flatMap((level, index) => (level ? [] : seatName(index + 1)));
    const who = people.length === 1 ? `You are ${people[0]}. ` : "";
    // Between two players, enough territory is always more than the other has.
    const lead = this.levels.length > 2 ? " With cells, you need more than all others together." : "";
    return `${who}Score ${this.board.rings_to_win} rings or ${this.board.territory_to_win} cells to win.${lead}`;
  }

  /** @returns {Prompt} */
  get prompt() {
    const { entry } = this;
    /** @type {Action[]} */
    const actions = entry.complete.map((choice, index) => ({
      label: entry.labelOf(choice),
      move: choice.move,
      isRisky: entry.risky.has(choice.move),
      isPrimary: choice.picks.length > 0 && (index === 0 || choice.move[0] === entry.complete[0].move[0]),
      run: () => this.play(choice.move, choice.move === SKIP_PLACEMENT ? choice.picks.at(0)?.cell : undefined),
    }));
    if (entry.hasBegun) actions.push({ label: "Back", run: () => this.unpick() });
    return { ...entry.question, news: describeLastTurn(this.steps), actions };
  }

  /** @returns {Action[]} The buttons under the board. */
  get tools() {
    return [];
  }

  /** @returns {Suggestion[]} */
  get suggestions() {
    return [];
  }

  /** The steps that are drawn as arrows: those since the last turn of the seat to move. */
  get recentSteps() {
    const seat = this.board.to_move ?? this.steps.findLast((step) => step.seat !== this.steps.at(-1)?.seat)?.seat;
    return this.steps.slice(this.steps.findLastIndex((step) => step.seat === seat) + 1);
  }

  /**
   * Searches once the last search has ended, unless the position has changed by then. So searches cannot pile up.
   * @template T
   * @param {() => boolean} isCurrent
   * @param {() => Promise<T>} search
   */
  async searchInTurn(isCurrent, search) {
    await Promise.allSettled([this.#search]);
    if (!isCurrent()) return undefined;
    const result = search();
    this.#search = result;
    return result;
  }

  /** @param {number} cell */
  pick(cell) {
    if (this.isLoading) return;
    this.refusal = this.obstacle || (this.entry.pick(cell) ? "" : whyNot(this.entry, cell));
    const move = this.entry.harmlessMove;
    if (move && !this.refusal) this.play(move);
    else this.host.show();
  }

  unpick() {
    this.refusal = "";
    this.entry.unpick();
    this.host.show();
  }

  /**
   * @param {string} move
   * @param {number} [stack] the stack to pick for the move after it
   */
  play(move, stack) {
    if (this.isLoading) return;
    const { steps, board: before } = this;
    this.isMoving = true;
    this.#change(async (isCurrent) => {
      const board = await this.#fetch([...this.saved.moves, move], isCurrent);
      if (!board) return;
      this.#arrive(board, [...steps, toStep(board.history[steps.length], before.position, board.position)]);
      if (stack !== undefined && this.entry.picked[0] !== stack) this.pick(stack);
    });
  }

  /** @param {Step[]} steps */
  goTo(steps) {
    this.isMoving = false;
    this.#change(async (isCurrent) => {
      const moves = steps.map(({ move }) => move);
      const board = await this.#fetch(moves, isCurrent);
      if (board) this.#arrive(board, steps);
    });
  }

  /** Starts work on the position that is on the board. */
  resume() {
    this.#change(async () => this.#arrive(this.board, this.steps));
  }

  /** Does again what has failed. */
  repeat() {
    if (this.#pending) this.#change(this.#pending);
    else this.resume();
  }

  /** Asks for the board again, with the move that is on its way. */
  refresh() {
    if (this.#pending) this.repeat();
    else this.goTo(this.steps);
  }

  /** Drops the answers that are still on their way. */
  close() {
    this.isClosed = true;
  }

  /** Brings the state of a subclass in line with a new position. */
  reset() {}

  /**
   * Does what follows once a position is shown, such as asking the engine.
   * @param {() => boolean} _isCurrent
   */
  async follow(_isCurrent) {}

  /** @param {unknown} error */
  fail(error) {
    this.error = messageOf(error);
    this.host.show();
  }

  /** @param {Load} load */
  async #change(load) {
    const version = ++this.#version;
    const isCurrent = () => version === this.#version && !this.isClosed;
    this.error = "";
    this.isLoading = true;
    this.#pending = load;
    this.host.show();
    try {
      await load(isCurrent);
      if (isCurrent()) await this.follow(isCurrent);
    } catch (error) {
      if (!isCurrent()) return;
      this.isLoading = false;
      this.fail(error);
    }
  }

  /** @type {(moves: string[], isCurrent: () => boolean) => Promise<Board | null>} */
  async #fetch(moves, isCurrent) {
    await Promise.allSettled([this.#request]);
    if (!isCurrent()) return null;
    const request = fetchBoard({ ...toRequest(this.saved, moves), ...this.extras });
    this.#request = request;
    const board = await request;
    return isCurrent() ? board : null;
  }

  /** @type {(board: Board, steps: Step[]) => void} */
  #arrive(board, steps) {
    this.board = board;
    this.steps = steps;
    this.refusal = "";
    this.isLoading = false;
    this.#pending = null;
    this.isMoving = false;
    this.reset();
    this.entry = new Entry(board, !this.obstacle);
    this.host.show();
  }
}
