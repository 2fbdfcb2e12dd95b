// Keeps the second half of a double tap from answering the next prompt, which may even be another player's.

/** A second tap or key within this time is taken for a slip, if it falls in the same place. */
const SLIP_MS = 400;
const SAME_PLACE_PX = 24;

/** @param {Event} event */
function swallowOnBoard(event) {
  // People press Undo and Next several times in a row, so there only a held key is a slip.
  const places = event instanceof KeyboardEvent && event.repeat ? "#board, #choices, #tools" : "#board, #choices";
  const isAnswer = event.target instanceof Element && event.target.closest(places);
  if (!isAnswer) return false;
  event.preventDefault();
  event.stopPropagation();
  return true;
}

export function ignoreSlips() {
  let tap = { x: 0, y: 0, time: -Infinity };
  let keyTime = -Infinity;
  /** @param {MouseEvent} event */
  const onClick = (event) => {
    // Such a click comes from a key.
    if (!event.detail) return;
    const { x, y, timeStamp } = event;
    const isRepeat = timeStamp - tap.time < SLIP_MS && Math.hypot(x - tap.x, y - tap.y) < SAME_PLACE_PX;
    if (!(isRepeat && swallowOnBoard(event))) tap = { x, y, time: timeStamp };
  };
  /** @param {KeyboardEvent} event */
  const onKey = (event) => {
    const chooses = event.key === "Enter" || event.key === " ";
    // The focus jumps to the button that confirms a move, which a held key must not press either.
    const isRepeat = chooses && (event.repeat || event.timeStamp - keyTime < SLIP_MS);
    if (!(isRepeat && swallowOnBoard(event))) keyTime = chooses ? event.timeStamp : -Infinity;
  };
  addEventListener("click", onClick, { capture: true });
  addEventListener("keydown", onKey, { capture: true });
}
