// The parts of the API's answers that the dashboard reads; `/v1/openapi.json` describes them.
// Optional fields are missing from the answers of older nodes.

import type { Wins } from "../curves.js";
import type { Caller } from "../sign-in.js";
import type { Options } from "./address.js";

/** What every view is given. */
export interface Context {
  caller: Caller;
  status: Status;
  /** False if the next status is overdue, or could not be read. */
  isCurrent: boolean;
  id: string;
  options: Options;
}

export interface Problem {
  code?: string;
  severity: "note" | "warning" | "critical";
  subject?: string;
  summary: string;
  advice?: string;
  since?: string | null;
  age_ms?: number;
  silenced?: { reason: string; by: string; left_ms: number } | null;
}

export interface Status {
  health: "healthy" | "degraded" | "no-quorum";
  problems: string[];
  problem_details?: Problem[];
  leader: { node: string | null; name: string | null; confirmed: boolean };
  quorum: { failure_tolerance: number | null };
  members: number;
  members_up: number;
  slots: number;
  jobs: Record<"ready" | "running" | "dead", number>;
  progress: Progress[];
}

export interface Progress {
  configuration: string;
  phase: string;
  games: number;
  champion: { number: number; model: string; rating_milli_elo: number | null } | null;
  learning?: {
    state: string;
    share: number;
    reason: string;
    values: { key: string; value: string; source: string; chosen: string | null }[];
  } | null;
}

export interface Memory {
  memory_mib: number;
  memory_used_mib: number;
}

export interface Gpu extends Memory {
  name: string;
  model: string;
  driver: string;
  state: string | null;
  busy_percent: number | null;
  positions_per_second: number;
  rows_per_second: number;
}

export interface Member {
  node: string;
  name: string;
  role: string | null;
  state: string;
  since_ms: number | null;
  generation: number | null;
  address: string;
  advertised: string[];
  relay: string | null;
  http: string | null;
  rtt_us: number | null;
  version: string | null;
  protocols: { oldest: number; newest: number } | null;
  zone: string | null;
  labels: string[];
  draining: boolean;
  drained_in_ms: number | null;
  resting?: string | null;
  session: string | null;
  slots: number;
  jobs: number;
  report: {
    load: Memory & { cores: number; cpu_percent: number };
    devices: Gpu[];
  } | null;
  work?: {
    done: number;
    failed: number;
    lost: number;
    returned: number;
    slow?: number;
    trouble: string | null;
    rests_for_ms: number | null;
    drained_for?: string | null;
  } | null;
}

export interface Attempt {
  node: string;
  name: string | null;
  outcome: string;
  reason: string | null;
  began: number;
  began_date: string | null;
  ended: number | null;
}

export interface Output {
  segment?: { hash: string; games: number; rows: number; bytes: number };
  model?: { hash: string };
}

export interface Job {
  id: string;
  spec: {
    kind: string;
    configuration: string;
    payload: string;
    priority: number;
    unique_key: string | null;
    after: string[];
    needs: { slots: number; device: string };
    retry: { attempts_max: number };
  };
  state: string | { leased?: { node: string }; cancelling?: { node: string }; delayed?: { until: number } };
  failures: number;
  losses: number;
  progress: [number, number];
  changed: number;
  note: string;
  outputs: Output[];
  terms: { tenant: string; labels: string[]; gpu_memory_mib: number };
  submitted_date?: string | null;
  changed_date?: string | null;
  // The list of the queue leaves out the rest.
  attempts?: Attempt[];
  time_limit_ms?: number | null;
  trace?: string | null;
}

export interface ArrayCounts {
  count: number;
  queued: number;
  processing: number;
  completed: number;
  failed: number;
  max_fails: number | null;
}

/** A user's task, an array or a member. */
export interface Task {
  id: string;
  index: number | null;
  task: string;
  name: string | null;
  tenant: string;
  params: unknown;
  item?: unknown;
  priority: number;
  state: string;
  progress: number;
  result: unknown;
  result_in_file: boolean;
  error: string | null;
  exit_code?: number;
  memory_mib?: number;
  peak_memory_mib?: number;
  has_state?: boolean;
  note: string;
  node: string | null;
  created_at: number;
  started_at: number | null;
  completed_at: number | null;
  max_retries: number;
  failures: number;
  losses: number;
  attempts: Attempt[];
  has_files: boolean;
  has_log: boolean;
  lost_files: number;
  array: ArrayCounts | null;
}

export type AnyJob = Job | Task;

/** What lists and headings show of any job. */
export interface Summary {
  id: string;
  /** The id with which a list goes on after this job. */
  cursor: string;
  state: string;
  work: string;
  tenant: string;
  node: { id: string; name?: string } | null;
  progress: HTMLElement | null;
  note: string;
  changed: string | number | null | undefined;
  /** Further text that a search finds. */
  keywords: string;
}

export interface History {
  jobs: AnyJob[];
  next: string | null;
  broken?: string | null;
}

export interface MemberPage {
  members: (Pick<Task, "state" | "progress" | "error" | "node" | "completed_at"> & {
    index: number;
    peak_memory_mib: number | null;
  })[];
  total: number;
}

export interface LogPage {
  text: string;
  offset: number;
  attempt: number;
  ended: boolean;
}

export interface StoredFile {
  name: string;
  bytes: number;
  sha256: string;
}

export interface Why {
  summary: string;
  workers: { node: string; reason: string }[];
}

export interface TaskCounts {
  counts: { tenant: string; task: string; phase: string; jobs: number }[];
  tenants: string[];
  last_dead: string | null;
}

/** Jobs that are counted together: built-in ones by kind and configuration, and users' by task. */
export interface Group {
  state: string;
  jobs: number;
  kind?: string;
  configuration?: string;
  task?: string;
}

export interface Queue {
  counts: { configuration: string; kind: string; phase: string; jobs: number }[];
  tenants: { tenant: string }[];
  slots: number;
  slots_used: number;
}

export interface Model {
  configuration: string;
  champion: boolean;
  skipped?: boolean;
  opponent_number?: number | null;
  rating_milli_elo: number | null;
  registered_date?: string | null;
  changed_date?: string | null;
  entry: {
    number: number;
    state: string | Record<string, { reason: string }>;
    verdict: string;
    registered: number;
    holders: string[];
    evidence: { opponent: string | null; wins: number; losses: number; openings?: number[] };
    record: {
      hash: string;
      manifest: string;
      parent: string | null;
      shape: string;
      bytes: number;
      rows: number;
      steps: number;
    };
  };
}

export interface Ratings {
  reference?: string;
  players: Rating[];
}

export interface Rating {
  name: string;
  number: number | null;
  champion: boolean;
  elo: number;
  elo_error: number;
  over_champion?: [number, number] | null;
  games: number;
  against_random: Wins;
  against_two_turn: Wins;
}

export interface StoredEvent {
  unix_ms: number;
  type: string;
  node: string | null;
  name: string | null;
  text: string;
  detail: { code?: string; subject?: string; configuration?: string; model?: unknown } | null;
}

export interface EventPage {
  events: StoredEvent[];
  cursor: number;
  more: boolean;
}

export interface Risk {
  configurations: { configuration: string; lost_window_rows: number; lost_old_rows: number; lost_networks: number[] }[];
  checkpoints: number;
  stores: {
    node: string;
    name: string;
    zone: string | null;
    is_up: boolean;
    files: number;
    bytes: number;
    budget: number | null;
  }[];
}

export interface GameTotals {
  configuration: string;
  games: number;
  rows: number;
  rows_available: number;
  files: number;
  bytes_listed: number;
}
