// One model: what `model show` prints, and its ratings. It is named as on the command line, such as `7:hex8_2p`.

/** @import { Source } from "./sources.js" */
/** @import { Context, Model } from "./types" */
import { capitalize, html } from "../dom.js";
import { byteSize, clockTime, count, counted } from "../format.js";
import { promoteButton } from "./actions.js";
import { ratingCard, ratingTable, watchRatings } from "./configuration.js";
import { networkButton } from "./download.js";
import { modelBadge, modelLink, scoreOf, verdictOf } from "./models.js";
import { nodeLink, watchMembers } from "./nodes.js";
import { actions, fields, link, loaded, titleCard, withCommas } from "./parts.js";
import { RARELY, SOMETIMES, watch } from "./sources.js";

/** @param {Model} model */
function modelFields({ configuration, entry, opponent_number, registered_date, changed_date }) {
  const { record, evidence, holders } = entry;
  const members = watchMembers(RARELY).answer;
  const byHash = (/** @type {string} */ hash) => link(hash.slice(0, 8), "model", hash);
  const unnumbered = evidence.opponent ? byHash(evidence.opponent) : "the untrained network";
  return fields({
    Configuration: link(configuration, "learning", configuration),
    Shape: `${record.shape}, ${byteSize(record.bytes)}`,
    Parent: record.parent ? byHash(record.parent) : "none",
    Trained: `${counted(record.steps, "step")}, with ${count(record.rows)} rows available`,
    Evidence: evidence.wins + evidence.losses > 0 && [
      `${scoreOf(evidence)} against `,
      opponent_number ? modelLink(configuration, opponent_number) : unnumbered,
    ],
    Entered: clockTime(registered_date),
    Changed: clockTime(changed_date),
    Copies: holders.length
      ? withCommas(holders.map((node) => nodeLink(node, members?.find((member) => member.node === node)?.name)))
      : "none",
    Weights: html("code", {}, record.hash),
    Manifest: html("code", {}, record.manifest),
  });
}

/** @param {Context} context */
export function modelView({ id, caller, status }) {
  /** @type {Source<Model>} */
  const source = watch(`v1/models/${encodeURIComponent(id)}?read=stale`, SOMETIMES);
  const model = source.answer;
  if (!model)
    return [
      titleCard(
        `Model ${id}`,
        [],
        loaded(source, () => null),
      ),
    ];
  const { configuration, entry } = model;
  const champion = status.progress.find((progress) => progress.configuration === configuration)?.champion;
  const buttons = actions(
    model.champion && html("a", { href: `play#${configuration}` }, "Play"),
    promoteButton(caller, model, champion?.model ?? null),
    entry.holders.length > 0 && networkButton(configuration, entry.number, entry.record.hash),
  );
  const ratings = loaded(watchRatings(configuration), ({ reference, players }) =>
    ratingTable(configuration, { reference, players: players.filter(({ number }) => number === entry.number) }),
  );
  return [
    titleCard(
      `Model #${entry.number} of ${configuration}`,
      [modelBadge(model), buttons],
      html("p", { class: "lead" }, capitalize(verdictOf(model))),
      loaded(source, modelFields),
    ),
    ratingCard(ratings),
  ];
}
