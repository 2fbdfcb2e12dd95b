// A task of one turn, under the real rules: a lesson or a puzzle.

/** @import { Action, Board, Host, Plan, Prompt, Step, Suggestion } from "./types" */
import { ICONS } from "./icons.js";
import { seatName } from "./pieces.js";
import { DEFAULT_LEVEL } from "./saved.js";
import { pointOut } from "./steps.js";
import { Table } from "./table.js";
import { drawnThreat } from "./warnings.js";
import { describeEffects, describeTurn, describeVictory } from "./words.js";

/**
 * Returns what an exercise asks the server besides the board. A warning would give a puzzle away.
 * @param {Plan} plan
 */
export const extrasOf = ({ kind, goal }) => ({ goal, warnings: kind === "lesson" });

export class Exercise extends Table {
  #wantsHint = false;

  /**
   * @param {Plan} plan
   * @param {Board} board the server's description of the plan's game
   * @param {Host} host
   */
  constructor(plan, board, host) {
    super(plan.game, board, host);
    this.plan = plan;
    this.setup = this.steps;
    this.seat = board.to_move ?? 1;
    this.turnNumber = board.turn;
  }

  get #turn() {
    return this.steps.slice(this.setup.length);
  }

  get #hint() {
    const solution = this.plan.solution?.split(" ") ?? [this.board.puzzle?.line.at(0)?.move];
    return this.board.choices.find(({ move }) => solution.includes(move));
  }

  /** The reply that shows why a finished turn has missed its goal. */
  get #refutation() {
    return this.board.puzzle?.state === "missed" ? this.board.puzzle.line : [];
  }

  get extras() {
    return extrasOf(this.plan);
  }

  get place() {
    return this.plan.place;
  }

  get obstacle() {
    return this.board.turn === this.turnNumber ? "" : `This ${this.plan.kind}'s turn is over.`;
  }

  get goal() {
    return `${this.plan.title}. You are ${seatName(this.seat)}.`;
  }

  /** @returns {Step[]} None, because an arrow would cover what the move did. */
  get recentSteps() {
    return [];
  }

  /** @returns {Prompt} */
  get prompt() {
    if (this.obstacle) return this.#verdict();
    const prompt = { ...super.prompt, news: "" };
    if (this.#wantsHint && this.#hint) return { ...prompt, text: `Hint: ${this.#hint.words}.`, tone: "advice" };
    if (this.#wantsHint) {
      const actions = [...prompt.actions, this.#again];
      const text = this.plan.solution ? "The hints follow another first move." : "No solution was found from here.";
      return { ...prompt, text, tone: "refusal", actions };
    }
    const isUntouched = !this.#turn.length && !this.entry.hasBegun;
    return isUntouched ? { ...prompt, heading: this.plan.heading, text: this.plan.rule } : prompt;
  }

  get #again() {
    return { label: "Try again", run: () => this.goTo(this.setup) };
  }

  /** @returns {Prompt} */
  #verdict() {
    const { board, plan } = this;
    const retry = [{ ...this.#again, isPrimary: true }];
    if (board.puzzle?.state === "undecided") {
      return { heading: "Undecided", text: "Your turn has too many replies to try them all.", actions: retry };
    }
    if (!(plan.isSolvedBy?.(this.#turn, board) ?? board.puzzle?.state === "met")) {
      const [reply] = this.#refutation;
      const news = reply && `${seatName(reply.seat)} replies: ${describeTurn(this.#refutation)}.`;
      return { heading: "Not quite", news, text: plan.tip, actions: retry };
    }
    const effects = describeEffects(this.#turn);
    const news = board.winner && plan.kind === "puzzle" ? describeVictory(board) : effects && `You ${effects}.`;
    const [first, ...others] = this.#sequels();
    return { heading: "Well done", news, text: plan.moral, actions: [{ ...first, isPrimary: true }, ...others] };
  }

  /** @returns {Action[]} */
  #sequels() {
    const { kind, next, sequels } = this.plan;
    if (sequels) return Object.entries(sequels).map(([label, place]) => ({ label, run: () => this.host.start(place) }));
    const levels = this.levels.map((_, index) => (index + 1 === this.seat ? 0 : DEFAULT_LEVEL));
    const playOn = { label: "Play on", run: () => this.host.start({ ...this.saved, levels }) };
    return [
      ...(next ? [{ label: `Next ${kind}`, run: () => this.host.open(next) }] : []),
      ...(kind === "puzzle" && !this.board.winner ? [playOn] : []),
      this.#again,
    ];
  }

  /** @returns {Action[]} */
  get tools() {
    const { kind, previous, next } = this.plan;
    const name = kind === "lesson" ? "Lesson" : "Puzzle";
    /** @param {Plan["next"]} place */
    const turnTo = (place) => ({ isDisabled: !place, run: () => place && this.host.open(place) });
    return [
      { label: `${name} before`, icon: ICONS.back, shortcut: "B", ...turnTo(previous) },
      { label: `${name} after`, icon: ICONS.forward, shortcut: "F", ...turnTo(next) },
      { label: "Hint", shortcut: "H", isDisabled: Boolean(this.obstacle), run: () => this.#showHint() },
      { label: "Leave", run: this.host.returnToGame },
    ];
  }

  /** @returns {Suggestion[]} */
  get suggestions() {
    if (this.obstacle) return pointOut(this.#refutation, "mistake", "reply");
    return this.#wantsHint && this.#hint ? pointOut([this.#hint], "best", "") : drawnThreat(this.board);
  }

  #showHint() {
    this.#wantsHint = true;
    this.refusal = "";
    this.host.show();
  }

  reset() {
    this.#wantsHint = false;
  }
}
