// Puzzles: positions for which a solver has proven a goal. The server judges each try, so every right turn counts.

/** @import { Place, Plan } from "./types" */

/** Lines that `riftmesh tactics make` printed for hex8_2p, square8_2p and hex8_3p with the seeds 1 and 2. */
const PUZZLES = [
  "win RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;16,0,0/16,0,0;27:22,31:11;15/13;/",
  "win RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;14,2,0/15,2,0;0:2,5:11;15/1;/",
  "win RR1;hex8;2;A;2;RP;-;-;2:2+:0:0;0;5,10,0/5,14,8;4:11;9/46;/0-1,5-6,10,23,30,39",
  "win RR1;hex8;2;A;2;RP;-;-;2:2+:0:0;0;8,3,3/7,12,8;17:1,34:11111;4,33/;10,25,40/29,38,46,54-55,58-60",
  "win RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;14,0,1/16,1,0;0:2,47:1111;55/1,21,56;39/",
  "win RR1;square8;2;A;2;RP;-;-;2:2+:0:0;0;16,0,1/16,1,0;62:121;22,61/40,56;54/",
  "win RR1;hex8;3;A;2;RP;-;-;2:2+:0:0;0;16,1,2/16,0,0/17,0,0;6:1322;16,35//41;12-13//",
  "defend RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;16,0,0/17,0,0;34:11,63:2;52/62;/",
  "defend RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;16,0,0/17,0,0;0:2,23:11;21/1;/",
  "defend RR1;hex8;2;A;1;RP;-;-;2:1+2+:0:0;0;15,2,0/15,2,0;4:2,26:1;/0,9-10;/",
  "defend RR1;hex8;2;A;1;RP;-;-;2:1+2+:0:0;0;15,3,0/14,3,1;0:2;/1,19;/6",
  "defend RR1;hex8;2;A;1;RP;-;-;2:1+2+:0:0;0;14,3,0/12,5,0;0:21;16/5-6;/",
  "defend RR1;hex8;2;A;1;RP;-;-;2:1+2+:0:0;0;12,1,2/13,7,4;0:1,52:11;1,13,41/4,10,35;6,50/44,51,56-57",
  "defend RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;11,6,6/12,6,6;7:1;/32;0-1,8-9,16,45/48,55-57,62-63",
  "defend RR1;hex8;3;A;1;RP;-;-;2:1+2+3+:0:0;0;10,8,0/12,1,2/13,4,0;4:23,57:222,60:2;0,5,17/56,58/50-51;/12,53/",
  "win-in-two RR1;hex8;2;A;2;RP;-;-;2:2+:0:0;0;0,15,1/2,14,0;34:111,60:22;33/10,59;35/",
  "win-in-two RR1;hex8;2;A;2;RP;-;-;2:2+:0:0;0;0,15,1/2,14,1;4:1,36:11,57:22;25,34/0,42;44/39",
  "win-in-two RR1;hex8;2;A;2;RP;-;-;2:2+:0:0;0;8,6,1/5,13,2;0:111,56:1;50,52,57/29,42;51/40,47",
  "win-in-two RR1;square8;2;A;1;RP;-;-;2:1+2+:0:0;0;12,1,3/14,3,3;51:11111,63:2;4,8,48/55;32,40,44/6-7,15",
];

/** @type {Record<string, Pick<Plan, "heading" | "rule" | "moral" | "tip">>} */
const GOALS = {
  win: {
    heading: "Win in this turn",
    rule: "There is a turn that ends the game with your victory.",
    moral: "",
    tip: "That turn does not win the game.",
  },
  defend: {
    heading: "Stop the win",
    rule: "After most turns, the next player can win at once. Find one after which it cannot.",
    moral: "The next player has no turn that wins.",
    tip: "That loses the game.",
  },
  "win-in-two": {
    heading: "Win in two turns",
    rule: "Find a turn after which you can win, whatever the other player replies.",
    moral: "Every reply leaves you a turn that wins.",
    tip: "After that, you have no sure win in your next turn.",
  },
};

/** @param {string} puzzle */
function read(puzzle) {
  const [goal, start] = puzzle.split(" ");
  const [, board, players] = start.split(";");
  if (!Object.hasOwn(GOALS, goal)) throw new Error("a puzzle begins with win, defend or win-in-two");
  if (!/^[2-4]$/.test(players)) throw new Error("the position of this puzzle is not whole");
  const game = { configuration: `${board}_${players}p`, levels: Array(Number(players)).fill(0), start, moves: [] };
  return { goal, game };
}

/** @type {{title: string, place: Place}[]} */
export const PUZZLE_LIST = PUZZLES.map((puzzle) => {
  const { goal, game } = read(puzzle);
  const shape = game.configuration.startsWith("hex") ? "hexagon" : "square";
  return { title: `${GOALS[goal].heading} (${shape}, ${game.levels.length} players)`, place: { puzzle } };
});

/**
 * Accepts any line of `riftmesh tactics make`, and not only those of the list.
 * @type {(puzzle: string) => Plan}
 */
export function puzzlePlan(puzzle) {
  const [{ goal, game }, index] = [read(puzzle), PUZZLES.indexOf(puzzle)];
  return {
    ...GOALS[goal],
    kind: "puzzle",
    title: index < 0 ? "A puzzle" : `Puzzle ${index + 1} of ${PUZZLES.length}`,
    place: { puzzle },
    previous: PUZZLE_LIST[index - 1]?.place,
    next: PUZZLE_LIST[index + 1]?.place,
    game,
    goal,
  };
}
