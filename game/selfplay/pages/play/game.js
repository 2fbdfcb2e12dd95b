// A game in progress: people and engines take turns.

/** @import { Action, Analysis, Move, Prompt, Suggestion } from "./types" */
import { sleep } from "../api.js";
import { prefersStillness } from "./animation.js";
import { fetchBoard, fetchMove } from "./backend.js";
import { hasSeenLessons, lessonOn } from "./lessons.js";
import { seatName } from "./pieces.js";
import { toRequest } from "./saved.js";
import { pointOut } from "./steps.js";
import { Table } from "./table.js";
import { drawnThreat } from "./warnings.js";
import { describeFinish, describeLastTurn, describeVictory } from "./words.js";

/** The least time for an engine's move, in which the animation of the one before it ends. */
const ENGINE_PACE_MS = 750;

export class Game extends Table {
  /** @type {Analysis | null} The latest evaluation, which stays until the next one arrives. */
  analysis = null;
  /** @type {Move[]} The line that the engine expects from this position. */
  line = [];
  #wantsHint = false;

  /** The level of the engine that is to move, or 0. */
  get #level() {
    return this.board.to_move ? this.levels[this.board.to_move - 1] : 0;
  }

  get #hasOnlyEngines() {
    return this.levels.every(Boolean);
  }

  get #hint() {
    return this.#wantsHint ? this.line.at(0) : undefined;
  }

  get obstacle() {
    return this.#level ? `It is ${seatName(this.board.to_move ?? 1)}'s turn.` : super.obstacle;
  }

  /** @returns {Prompt} */
  get prompt() {
    const { to_move, winner } = this.board;
    if (winner) return this.#ending(winner);
    if (this.#level) {
      const heading = this.isPaused ? "Paused" : `${seatName(to_move ?? 1)} is thinking…`;
      return { heading, news: describeLastTurn(this.steps), actions: [] };
    }
    const prompt = { ...super.prompt, whose: `${seatName(to_move ?? 1)}'s turn` };
    const hasPlayed = this.start || this.entry.hasBegun || this.steps.some(({ seat }) => !this.levels[seat - 1]);
    if (!hasPlayed && !hasSeenLessons()) {
      prompt.actions.push({ label: "New here? Take the lessons", run: () => this.host.start({ lesson: 1 }) });
    }
    return this.#hint ? { ...prompt, text: `Hint: ${this.#hint.words}.`, tone: "advice" } : prompt;
  }

  /** @type {(winner: number) => Prompt} */
  #ending(winner) {
    const isOnlyPerson = this.levels.every((level, index) => !level === (index + 1 === winner));
    return {
      heading: isOnlyPerson ? "You win!" : `${seatName(winner)} wins`,
      news: describeVictory(this.board),
      text: describeFinish(this.board, this.steps),
      actions: [
        { label: "Review the game", isPrimary: true, run: () => this.#review() },
        { label: "Rematch", run: () => this.host.start({ ...this.saved, isPaused: false, moves: [] }) },
        { label: "Learn why", run: () => this.host.start(lessonOn(this.board)) },
      ],
    };
  }

  /** @returns {Action[]} */
  get tools() {
    const isOwnMoveOnItsWay = this.isMoving && !this.#level;
    const undoPoint = isOwnMoveOnItsWay
      ? this.steps.length
      : this.steps.findLastIndex(({ seat }) => !this.levels[seat - 1] || this.#hasOnlyEngines);
    const isOver = Boolean(this.board.winner);
    return [
      { label: "Undo", shortcut: "U", isDisabled: undoPoint < 0, run: () => this.#undo(undoPoint) },
      this.#hasOnlyEngines
        ? { label: this.isPaused ? "Resume" : "Pause", shortcut: "K", isDisabled: isOver, run: () => this.#pause() }
        : { label: "Hint", shortcut: "H", isDisabled: Boolean(this.obstacle), run: () => this.#showHint() },
      {
        label: "Review",
        shortcut: "R",
        isDisabled: !this.steps.length || isOwnMoveOnItsWay,
        run: () => this.#review(),
      },
    ];
  }

  /** @returns {Suggestion[]} */
  get suggestions() {
    return this.#hint ? pointOut([this.#hint], "best", "") : drawnThreat(this.board);
  }

  /** @param {number} count the number of steps to keep */
  #undo(count) {
    this.isPaused ||= this.#hasOnlyEngines;
    this.goTo(this.steps.slice(0, count));
  }

  #pause() {
    this.isPaused = !this.isPaused;
    this.resume();
  }

  #showHint() {
    this.#wantsHint = true;
    this.refusal = "";
    this.host.show();
  }

  #review() {
    this.host.start({ ...this.saved, review: this.steps.length });
  }

  reset() {
    this.line = [];
    this.#wantsHint = false;
  }

  /** @param {() => boolean} isCurrent */
  async follow(isCurrent) {
    if (this.board.winner) return;
    await (this.#level && !this.isPaused ? this.#playEngineMove(isCurrent) : this.#consultEngine(isCurrent));
  }

  /** @param {() => boolean} isCurrent */
  async #playEngineMove(isCurrent) {
    const isAnimated = !prefersStillness() && this.steps.at(-1)?.path.length;
    const pace = sleep(isAnimated ? ENGINE_PACE_MS : 0);
    const [seed] = crypto.getRandomValues(new Uint32Array(1));
    const request = { position: this.board.position, level: this.#level, seed };
    const analysis = await this.searchInTurn(isCurrent, () => fetchMove(request));
    await pace;
    if (!analysis || !isCurrent()) return;
    this.analysis = analysis;
    this.play(analysis.move);
  }

  /** @param {() => boolean} isCurrent */
  async #consultEngine(isCurrent) {
    const analysis = await this.searchInTurn(isCurrent, () => fetchMove({ position: this.board.position, seed: 1 }));
    if (!analysis || !isCurrent()) return;
    const { line } = await fetchBoard({ ...toRequest(this.saved), line: analysis.line });
    if (!isCurrent()) return;
    this.analysis = analysis;
    this.line = line;
    this.host.show();
  }
}
