// The state of a game. The server decides what is legal; this module only narrows its choices down.

/** @import { Analysis, Board, Move, SavedGame } from "./types" */
import { sleep } from "../api.js";
import { messageOf } from "../dom.js";
import { fetchBoard, fetchMove } from "./backend.js";

/** The least time for an engine's move, so that people can follow it. */
const ENGINE_PACE_MS = matchMedia("(prefers-reduced-motion)").matches ? 0 : 450;

export class Game {
  /** @type {number[]} The cells picked so far for the next move. */
  picked = [];
  /** @type {Analysis | null} The latest evaluation, which stays until the next one arrives. */
  analysis = null;
  /** @type {Move[]} The line that the engine expects from this position. */
  line = [];
  wantsHint = false;
  isPaused = false;
  isLoading = false;
  error = "";
  /** Rises with every change, so that answers about an earlier position are dropped. */
  #version = 0;

  /**
   * @param {SavedGame} saved
   * @param {Board} board the server's description of `saved`
   * @param {(game: Game) => void} onChange
   */
  constructor(saved, board, onChange) {
    this.configuration = saved.configuration;
    this.levels = saved.levels;
    this.board = board;
    this.onChange = onChange;
  }

  get moves() {
    return this.board.history.map(({ move }) => move);
  }

  /** The level of the engine that is to move, or 0. */
  get level() {
    return this.board.to_move ? this.levels[this.board.to_move - 1] : 0;
  }

  /** The person's choices that agree with the cells picked so far. */
  get candidates() {
    if (this.level || this.isLoading) return [];
    return this.board.choices.filter(({ picks }) => this.picked.every((cell, step) => picks[step]?.cell === cell));
  }

  get nextPicks() {
    return this.candidates.flatMap(({ picks }) => picks[this.picked.length] ?? []);
  }

  /** The choices that need no further cell. */
  get completeChoices() {
    return this.candidates.filter(({ picks }) => picks.length === this.picked.length);
  }

  get hint() {
    return this.wantsHint ? this.line.at(0) : undefined;
  }

  /** The number of moves before a person's last decision, or before the last move if only engines play; else -1. */
  get undoPoint() {
    return this.board.history.findLastIndex(({ seat }) => !this.levels[seat - 1] || this.levels.every(Boolean));
  }

  /**
   * Picks the next cell of a move. A cell that does not continue the move begins another one.
   * @param {number} cell
   */
  pick(cell) {
    const isOffered = () => this.nextPicks.some((pick) => pick.cell === cell);
    if (!isOffered()) this.picked = [];
    if (isOffered()) this.picked.push(cell);
    const [choice] = this.completeChoices;
    // Lines and regions wait for a confirmation, so that their area can be seen first.
    if (this.picked.length && this.candidates.length === 1 && choice?.area.length === 0) this.play(choice.move);
    else this.onChange(this);
  }

  unpick() {
    this.picked.pop();
    this.onChange(this);
  }

  showHint() {
    this.wantsHint = true;
    this.onChange(this);
  }

  /** @param {string} move */
  play(move) {
    this.advance([...this.moves, move]);
  }

  undo() {
    this.isPaused ||= this.levels.every(Boolean);
    this.advance(this.moves.slice(0, this.undoPoint));
  }

  togglePause() {
    this.isPaused = !this.isPaused;
    this.advance();
  }

  /** Drops the answers that are still on their way. */
  stop() {
    this.#version++;
  }

  /**
   * Goes to the position after `moves`, if they are given, and asks the engine about it.
   * @param {string[]} [moves]
   */
  async advance(moves) {
    const version = ++this.#version;
    const isCurrent = () => version === this.#version;
    this.error = "";
    this.isLoading = Boolean(moves);
    this.onChange(this);
    try {
      if (moves) {
        const board = await fetchBoard({ configuration: this.configuration, moves });
        if (!isCurrent()) return;
        this.#show(board);
      }
      if (this.board.to_move) await this.#consultEngine(isCurrent);
    } catch (error) {
      if (!isCurrent()) return;
      this.error = messageOf(error);
      this.isLoading = false;
      this.onChange(this);
    }
  }

  /** @param {Board} board */
  #show(board) {
    this.board = board;
    this.picked = [];
    this.line = [];
    this.wantsHint = false;
    this.isLoading = false;
    this.onChange(this);
  }

  /**
   * Plays an engine's move, or fetches the evaluation and the expected line for a person.
   * @param {() => boolean} isCurrent
   */
  async #consultEngine(isCurrent) {
    const level = (!this.isPaused && this.level) || undefined;
    const pace = sleep(level ? ENGINE_PACE_MS : 0);
    const [seed] = crypto.getRandomValues(new Uint32Array(1));
    const analysis = await fetchMove({ position: this.board.position, level, seed });
    await pace;
    if (!isCurrent()) return;
    this.analysis = analysis;
    if (level) return this.play(analysis.move);
    const { line } = await fetchBoard({ configuration: this.configuration, moves: this.moves, line: analysis.line });
    if (!isCurrent()) return;
    this.line = line;
    this.onChange(this);
  }
}
