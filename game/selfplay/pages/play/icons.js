// The outlines of the buttons that have no text, in a square of 24 units.

export const ICONS = {
  back: "M15 5 8 12l7 7",
  forward: "m9 5 7 7-7 7",
  play: "M8 5v14l11-7Z",
  pause: "M9 5v14m6-14v14",
};
