// The review of a game: stepping through it, trying other moves, and a second chance at its costliest turns.

/** @import { Action, Board, Host, Mistake, Prompt, SavedGame, Suggestion } from "./types" */
import { sleep } from "../api.js";
import { analyse, analysisOf, chancesOf, estimate, evaluate, forgetEvaluations } from "./evaluations.js";
import { ICONS } from "./icons.js";
import { findMistakes } from "./mistakes.js";
import { seatName } from "./pieces.js";
import { pointOut, stepsOf } from "./steps.js";
import { Table } from "./table.js";
import { describeChances, describeEffects, describeTurn, describeVictory, percent } from "./words.js";

const BEST_MOVES_SHOWN = 3;
const REPLAY_PACE_MS = 900;
/** Two chances to win that are closer than this count as equal. */
const CHANCE_TOLERANCE = 0.02;

export class Review extends Table {
  /** @type {Mistake[] | null} Null until the whole game has been searched. */
  mistakes = null;
  /** The number of the game's positions that have been searched. */
  searched = 0;
  showsBestMoves = true;
  showsTerritory = true;
  /** @type {Mistake | null} The mistake that the person is trying to improve on. */
  trial = null;
  #isReplaying = false;
  #isSurveying = false;

  /**
   * @param {SavedGame} saved
   * @param {Board} board the server's description of the whole game, with its positions
   * @param {Host} host
   * @param {Board} [branch] its description of the variation to show
   */
  constructor(saved, board, host, branch) {
    super(saved, board, host);
    // The champion may have changed, and costs must not compare two of them.
    forgetEvaluations();
    this.game = this.steps;
    this.end = board;
    /** The number of the game's moves that are on the board, or on their way to it. */
    this.cursor = Math.min(saved.review ?? 0, this.game.length);
    if (branch) [this.board, this.steps] = [branch, stepsOf(branch)];
  }

  /** The positions of the game, from its start to its end. */
  get positions() {
    return [...this.game.map(({ before }) => before), this.end.position];
  }

  /** The seats whose play is judged: the people, or everybody in a game between engines. */
  get seats() {
    return this.levels.flatMap((level, index) => (!level || this.levels.every(Boolean) ? index + 1 : []));
  }

  /** The moves on the board that the game did not have. */
  get variation() {
    const branch = this.steps.findIndex((step, index) => step.move !== this.game[index]?.move);
    return branch < 0 ? [] : this.steps.slice(branch);
  }

  /** True while the person looks for a better turn, which the page must not give away. */
  get isGuessing() {
    return this.board.turn === this.trial?.played[0].turn;
  }

  /** The engine's move and its other favourites, each with its share of the search's preference. */
  get bestMoves() {
    const analysis = analysisOf(this.board.position);
    // The move that the engine plays need not have the largest share, and the others are not what it advises.
    const isPlayed = (/** @type {{move: string}} */ { move }) => Number(move === analysis?.move);
    const ranked = analysis?.probabilities.toSorted((a, b) => isPlayed(b) - isPlayed(a)) ?? [];
    return ranked.slice(0, BEST_MOVES_SHOWN).flatMap(({ move, probability }, rank) => {
      const choice = this.board.choices.find((choice) => choice.move === move);
      return choice && (!rank || probability >= 0.005) ? { choice, label: rank ? percent(probability) : "best" } : [];
    });
  }

  get territory() {
    return this.showsTerritory ? analysisOf(this.board.position)?.territory : undefined;
  }

  /** The mistake that was made in the position on the board. */
  get #mistakeHere() {
    return this.variation.length ? undefined : this.mistakes?.find(({ index }) => index === this.steps.length);
  }

  get #wholeGame() {
    return { ...this.saved, moves: this.game.map(({ move }) => move) };
  }

  get place() {
    const { variation, steps, cursor } = this;
    // On the way to another move, the old variation is still on the board.
    const moves = cursor + variation.length === steps.length ? variation.map(({ move }) => move) : [];
    return { ...this.#wholeGame, review: cursor, variation: moves };
  }

  get goal() {
    return `Step through the game, or try any move.${this.showsTerritory ? " Tints show expected territory." : ""}`;
  }

  get recentSteps() {
    return this.#mistakeHere ? [] : this.steps.slice(-1);
  }

  /** The moves that the prompt puts into words. */
  get namedMoves() {
    if (this.trial && this.isGuessing) return this.trial.played;
    const mistake = this.#mistakeHere;
    return mistake ? [...mistake.played, ...mistake.better] : this.recentSteps;
  }

  /** @returns {Suggestion[]} */
  get suggestions() {
    if (this.isGuessing || this.#isReplaying) return [];
    const mistake = this.#mistakeHere;
    if (mistake)
      return [...pointOut(mistake.better, "best", "better"), ...pointOut(mistake.played, "mistake", "played")];
    return (this.showsBestMoves ? this.bestMoves : []).map(({ choice, label }, rank) => ({
      move: choice,
      kind: rank ? "other" : "best",
      label,
    }));
  }

  /** @returns {Prompt} */
  get prompt() {
    const entering = { ...super.prompt, news: "" };
    if (this.entry.hasBegun) return entering;
    const [trial, mistake] = [this.trial, this.#mistakeHere];
    if (trial && this.isGuessing) {
      const actions = [...entering.actions, { label: "Show it", run: () => this.seek(trial.index) }];
      return { heading: "Find a better turn", text: `${entering.heading}. ${describePlayed(trial)}`, actions };
    }
    if (trial && this.steps.at(-1)?.turn === trial.played[0].turn) return this.#verdict(trial);
    if (!mistake) return this.#commentary(entering.actions);
    return {
      heading: `The turn from move ${mistake.index + 1} was costly`,
      news: describePlayed(mistake),
      text: `Better: ${describeTurn(mistake.better)} (${percent(mistake.betterChance)}).`,
      tone: "advice",
      actions: [{ label: "Try again", isPrimary: true, run: () => this.retry(mistake) }],
    };
  }

  /** @type {(choices: Action[]) => Prompt} */
  #commentary(choices) {
    const { board, steps, variation } = this;
    const [last, chances] = [steps.at(-1), chancesOf(board.position)];
    const effects = describeEffects(steps.slice(-1));
    const outlook = chances ? ` Chances: ${describeChances(chances)}.` : "";
    const [costliest] = this.mistakes ?? [];
    /** @type {Action[]} */
    const actions = [...choices];
    if (variation.length) actions.push({ label: "Back to the game", run: () => this.seek(this.cursor) });
    if (variation.length && board.to_move) actions.push({ label: "Play on", run: () => this.host.start(this.saved) });
    if (costliest && !variation.length && steps.length === this.game.length) {
      actions.push({ label: "Show the costliest turn", isPrimary: true, run: () => this.seek(costliest.index) });
    }
    const heading = last ? `Move ${steps.length} of ${this.game.length}` : "The start";
    return {
      heading: variation.length ? "Your variation" : heading,
      news: last && `${seatName(last.seat)}: ${last.words}${effects && `; ${effects}`}.`,
      text: board.winner ? describeVictory(board) : `${seatName(board.to_move ?? 1)} to move.${outlook}`,
      actions,
    };
  }

  /** @type {(trial: Mistake) => Prompt} */
  #verdict(trial) {
    const { index, seat, played, playedChance, betterEnd, betterChance } = trial;
    const isSearched = this.board.winner || analysisOf(this.board.position);
    const chance = chancesOf(this.board.position)?.[seat - 1];
    if (!isSearched || chance === undefined) return { heading: "Checking your turn…", actions: [] };
    const isRepeat = this.board.position === played.at(-1)?.after;
    const isBest = this.board.position === betterEnd || (!isRepeat && chance > betterChance - CHANCE_TOLERANCE);
    const lesser = chance > playedChance + CHANCE_TOLERANCE ? "Better, but not the best" : "That is no better";
    return {
      heading: isBest ? "Well found" : isRepeat ? "That was the game's turn" : lesser,
      news: `${seatName(seat)}'s chance is now ${percent(chance)}.`,
      text: `It was ${percent(playedChance)} in the game, and is ${percent(betterChance)} with the engine's turn.`,
      actions: isBest
        ? [
            { label: "Play on", isPrimary: true, run: () => this.host.start(this.saved) },
            { label: "Back to the game", run: () => this.seek(index) },
          ]
        : [
            { label: "Try again", isPrimary: true, run: () => this.retry(trial) },
            { label: "Show it", run: () => this.seek(index) },
          ],
    };
  }

  /** @returns {Action[]} */
  get tools() {
    const isAtStart = !this.cursor && !this.variation.length;
    const isAtEnd = this.cursor === this.game.length || this.variation.length > 0;
    const replay = this.#isReplaying ? { label: "Pause", icon: ICONS.pause } : { label: "Replay", icon: ICONS.play };
    return [
      { label: "Previous move", icon: ICONS.back, shortcut: "B", isDisabled: isAtStart, run: () => this.#stepBack() },
      { ...replay, shortcut: "K", run: () => this.#toggleReplay() },
      { label: "Next move", icon: ICONS.forward, shortcut: "F", isDisabled: isAtEnd, run: () => this.#stepOn() },
      { label: "Leave", shortcut: "R", run: () => this.host.start(this.#wholeGame) },
    ];
  }

  /**
   * Shows the game after a number of its moves.
   * @param {number} count
   * @param {{trial?: Mistake, isReplaying?: boolean}} [purpose]
   */
  seek(count, { trial, isReplaying } = {}) {
    this.cursor = count;
    this.trial = trial ?? null;
    this.#isReplaying = Boolean(isReplaying && count < this.game.length);
    this.goTo(this.game.slice(0, count));
  }

  /** @param {Mistake} mistake */
  retry(mistake) {
    this.seek(mistake.index, { trial: mistake });
  }

  #stepBack() {
    if (this.variation.length) this.goTo(this.steps.slice(0, -1));
    else this.seek(this.cursor - 1);
  }

  #stepOn() {
    this.seek(this.cursor + 1);
  }

  #toggleReplay() {
    const isOver = this.cursor === this.game.length;
    this.seek(isOver ? 0 : this.cursor, { isReplaying: !this.#isReplaying });
  }

  /** @param {number} cell */
  pick(cell) {
    this.#isReplaying = false;
    super.pick(cell);
  }

  reset() {
    this.cursor = this.steps.length - this.variation.length;
    if (this.variation.length) this.#isReplaying = false;
  }

  resume() {
    if (this.variation.length || this.cursor === this.steps.length) super.resume();
    else this.seek(this.cursor);
  }

  /** @param {() => boolean} isCurrent */
  async follow(isCurrent) {
    // A survey that failed goes on from where it stopped.
    if (!this.#isSurveying && !this.mistakes) this.#survey();
    const pace = sleep(this.#isReplaying ? REPLAY_PACE_MS : 0);
    await this.searchInTurn(isCurrent, () => evaluate(this.board, { territory: true }));
    if (isCurrent()) this.host.show();
    await pace;
    if (isCurrent() && this.#isReplaying) this.seek(this.cursor + 1, { isReplaying: true });
  }

  /** Draws the graph from quick estimates, improves it with a search of every position, and then finds the mistakes. */
  async #survey() {
    this.#isSurveying = true;
    try {
      await evaluate(this.end);
      for await (const _ of estimate(this.positions)) {
        if (this.isClosed) return;
        this.host.show();
      }
      for (; this.searched < this.game.length; this.searched++) {
        await analyse(this.game[this.searched].before);
        if (this.isClosed) return;
        this.host.showProgress();
      }
      const judged = { seats: this.seats, turn: this.end.turn };
      this.mistakes = await findMistakes(this.saved, this.game, judged, () => this.isClosed);
      this.host.show();
    } catch (error) {
      this.fail(error);
    } finally {
      this.#isSurveying = false;
    }
  }
}

/** @param {Mistake} mistake */
const describePlayed = ({ played, playedChance }) =>
  `Played: ${describeTurn(played)} (${percent(playedChance)} to win).`;
