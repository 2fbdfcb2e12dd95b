// Lessons of one turn each: the moves first, and then every way in which a game ends. Blue is to move in all of them.

/** @import { Board, Place, Plan, Rule } from "./types" */
import { recall, remember } from "../memory.js";
import { parseGame } from "./saved.js";
import { totalEffects } from "./steps.js";

/**
 * @typedef {Omit<Plan, "kind" | "place" | "game"> & {board?: string, setup: string, ending?: RegExp}} Lesson
 *   `setup` has the first position or the moves before the turn, and `ending` the rules of victory that it teaches
 */

/** @type {(rule: Rule) => Plan["isSolvedBy"]} */
const winsBy = (rule) => (_, board) => board.winner === 1 && board.rule === rule;

/** @type {Lesson[]} */
const LESSONS = [
  {
    title: "Moving",
    setup: "",
    heading: "Place rings, then move them",
    rule:
      "Choose any cell and put up to three rings on it. That stack then moves in a straight line, at least as " +
      "many cells as it has rings.",
    solution: "P29x2 M29-32",
    isSolvedBy: () => true,
    moral:
      "That was a whole turn. Every move leaves a marker where it began. Later you may move a stack without " +
      "placing rings.",
    tip: "",
  },
  {
    title: "Markers",
    setup: "P29x1 M29-27 P30x1 M30-4 P27x1",
    heading: "Pass over both markers",
    rule:
      "Passing over another player's marker makes it yours. Passing over your own makes it your territory, for " +
      "good. 31 cells of territory win.",
    solution: "M27-32",
    isSolvedBy: (turn) => totalEffects(turn).turned > 0 && totalEffects(turn).gained > 0,
    moral: "Nothing can move onto territory or over it. Landing on a marker is different: that costs your top ring.",
    tip: "Move along the middle row, and land on an empty cell behind both markers.",
  },
  {
    title: "Capturing",
    setup: "P27x1 M27-28 P47x1 M47-30 sc P28x1",
    heading: "Jump over the orange ring",
    rule:
      "A stack captures by jumping over another. Its cap, the rings of one colour at its top, must be at least " +
      "as high as the other's.",
    solution: "C28x30-32",
    isSolvedBy: (turn) => totalEffects(turn).captured > 0,
    moral: "The captured ring is now at the bottom of your stack. When you can jump again, you must.",
    tip: "Choose a cell behind the orange ring, in the same row.",
  },
  {
    title: "Lines",
    setup: "P28x1 M28-29 P1x1 M1-2 sp M29-30 sp M2-3 sp M30-31 sp M3-9 P31x1",
    heading: "Leave a fourth marker in the row",
    rule:
      "Four of your markers in a row are a line, which becomes your territory. Move the stack away, and its " +
      "marker completes this one.",
    solution: "M31-48 L28,29,30,31 EL48",
    isSolvedBy: (turn) => turn.some(({ move }) => move.startsWith("L")),
    moral: "Every ring that leaves the board on your turn scores for you, even your own. 18 rings win.",
    tip: "Move away from your markers. Passing over them or landing on one breaks the row.",
  },
  {
    title: "Regions",
    setup: "P11x1 M11-19 P56x2 M56-26 sp M19-28 P25x1 M25-17 sp M28-36 sp M17-10 sp M36-43 sp M10-9 P43x1",
    heading: "Close the wall and take the corner",
    rule:
      "Markers can wall off a region. If some player has no stack in it, you may take it with its wall and its " +
      "rings. Move the stack to close this one.",
    solution: "M43-46 T18,26-27,35 ET46",
    isSolvedBy: (turn) => turn.some(({ move }) => move.startsWith("T")),
    moral: "A region counts from either side of its wall, as the next lesson shows.",
    tip: "Move the stack to the right, so that the wall stays whole. Then take the region.",
  },
  {
    title: "The corner wall",
    board: "square8",
    ending: /^territory/,
    setup: "P1x1 M1-8 P36x2 M36-38",
    heading: "Wall yourself in, and take the rest",
    rule:
      "Move your stack into the corner, so that its marker closes the wall. The rest of the board is then a " +
      "region without you, which you may take. 33 cells win here.",
    solution: "sp M8-0 T2-7,9-63 ET0",
    isSolvedBy: winsBy("territory_control"),
    moral: "Two turns were enough. Watch every player whose stacks are all near one corner.",
    tip: "Place no ring. Move the stack on 8 up into the corner, and take the large region.",
  },
  {
    title: "Stopping the wall",
    board: "square8",
    setup: "RR1;square8;2;A;1;RP;-;-;0::0:0;0;16,0,0/17,0,0;8:2,38:11;36/1;/",
    goal: "defend",
    heading: "Stop Orange's wall",
    rule: "Now Orange is one move from the corner. Break its wall: pass over its marker, or land on it.",
    moral: "In a game, the page shows such a threat, and puts dashes around the moves that lose.",
    tip: "Orange wins with that turn.",
  },
  {
    title: "The race",
    ending: /^ring/,
    setup: "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;1,17,0/1,17,0;;12,40/20,32,48;/",
    heading: "Score your 18th ring",
    rule:
      "A ring that lands on a marker leaves the board and scores. Both of you have done that in every turn, and " +
      "one more ring wins.",
    solution: "P30x1 M30-32",
    isSolvedBy: winsBy("ring_elimination"),
    moral: "Whoever leads such a race wins it, unless the other scores several rings at once, with a line or a region.",
    tip: "Place your ring in line with a marker, and land on that marker.",
  },
  {
    title: "The last ring",
    ending: /^lps_material/,
    setup: "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;4,12,0/0,16,0;0:2,6:11,40:1;1,5/;/",
    heading: "Take Orange's last ring",
    rule:
      "Orange leads, but its only ring is in the corner. If nobody else has a ring in hand or on the board, you " +
      "win. Move your stack away from it to close the wall.",
    solution: "sp M6-21 T0 ET21",
    isSolvedBy: winsBy("lps_material"),
    moral: "You won with fewer rings scored. A race uses up your hand, so keep a ring for the end.",
    tip: "Move the stack on 6 away from the corner, and take the corner.",
  },
  {
    title: "Three rounds",
    ending: /^lps_rounds/,
    setup: "RR1;hex8;2;A;1;RP;-;-;0::0:0;0;5,12,0/0,16,0;28:11,30:2;/;/",
    heading: "Bury Orange's last ring",
    rule:
      "Orange has no ring in hand. Capture its stack, and it cannot place, move or capture. If only you can for " +
      "three rounds in a row, you win.",
    solution: "sp C28x30-32",
    isSolvedBy: (_, board) => Boolean(board.warnings?.endings.some(({ rule }) => rule === "lps_rounds")),
    moral: "Recovering does not stop this count, but a ring of Orange that comes to the top again does.",
    tip: "Jump over the orange ring, or put a ring on top of it.",
  },
  {
    title: "Stalemate",
    board: "square8",
    ending: /^stalemate/,
    setup: "RR1;square8;2;A;1;RP;-;-;0::0:0;0;0,16,30/2,17,30;27:1;28/29;0-6,8-26,32-35/30-31,36-63",
    heading: "End the game while you lead",
    rule:
      "When no stack is left and no new ring could move, the most cells win. Gain a cell, and leave the board " +
      "with the same move.",
    solution: "M27-29",
    isSolvedBy: winsBy("stalemate_territory"),
    moral:
      "With equal cells, rings scored and in hand decide, then markers, then the last turn. Now you know every ending.",
    tip: "Pass over your own marker, and land on the orange one.",
  },
];

const SEQUELS = {
  "Play an easy game": parseGame("hex8_2p person level3"),
  "Play a hard one": parseGame("hex8_2p person level8"),
};
const SEEN_ITEM = "riftmesh-lessons";

export const hasSeenLessons = () => recall("localStorage", SEEN_ITEM) !== null;

export const noteLessonsSeen = () => remember("localStorage", SEEN_ITEM, "seen");

/** @type {{title: string, place: Place}[]} */
export const LESSON_LIST = LESSONS.map(({ title }, index) => ({ title, place: { lesson: index + 1 } }));

/**
 * Returns the lesson on the rule by which a game has ended.
 * @param {Board} board
 */
export const lessonOn = ({ rule }) => ({ lesson: 1 + LESSONS.findIndex(({ ending }) => ending?.test(rule ?? "")) });

/** @type {(number: number) => Plan} */
export function lessonPlan(number) {
  const lesson = LESSONS[number - 1];
  if (!lesson) throw new Error(`the lessons are numbered from 1 to ${LESSONS.length}`);
  return {
    ...lesson,
    kind: "lesson",
    title: `Lesson ${number} of ${LESSONS.length}: ${lesson.title}`,
    place: { lesson: number },
    previous: LESSON_LIST[number - 2]?.place,
    next: LESSON_LIST[number]?.place,
    sequels: number === LESSONS.length ? SEQUELS : undefined,
    game: parseGame(`${lesson.board ?? "hex8"}_2p person person ${lesson.setup}`),
  };
}
