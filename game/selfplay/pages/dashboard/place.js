// Scrolls to where the visitor expects to be after a change of address: back at the same place after Back or Forward,
// at the card whose page was turned, and else at the top.

/** @type {Map<string, number>} */
const places = new Map();
/** The top of the card with the link that was followed last. */
let cardTop = 0;
/** @type {number | null} A place that the view may reach only when its data has come. */
let wanted = null;

const markVisited = () => history.replaceState({ isVisited: true }, "");

history.scrollRestoration = "manual";
markVisited();
addEventListener("click", ({ target }) => {
  const card = target instanceof Element && target.closest("section.card");
  cardTop = card instanceof HTMLElement ? card.offsetTop : 0;
});
// The visitor's own scrolling wins.
for (const type of ["wheel", "touchmove", "keydown"]) {
  addEventListener(type, () => {
    wanted = null;
  });
}

/**
 * Notes the place in the view that is still shown, and chooses that in the next.
 * @param {HashChangeEvent} event
 */
export function leavePlace({ oldURL, newURL }) {
  places.set(oldURL, wanted ?? scrollY);
  const isSameView = oldURL.split(/\?[^#]*$/)[0] === newURL.split(/\?[^#]*$/)[0];
  if (history.state?.isVisited) wanted = places.get(newURL) ?? 0;
  else wanted = isSameView ? Math.min(scrollY, cardTop) : 0;
  markVisited();
}

/** Is called after each drawing. */
export function seekPlace() {
  if (wanted === null) return;
  scrollTo(0, wanted);
  if (!wanted || !document.querySelector(".loading")) wanted = null;
}
