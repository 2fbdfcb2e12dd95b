// The parts of the API's answers that the dashboard reads; `/v1/openapi.json` describes them.
// Optional fields are missing from the answers of older nodes.

export interface Problem {
  code?: string;
  severity: "note" | "warning" | "critical";
  summary: string;
  advice?: string;
  age_ms?: number;
  silenced?: { reason: string } | null;
}

export interface Status {
  health: "healthy" | "degraded" | "no-quorum";
  problems: string[];
  problem_details?: Problem[];
  leader: { node: string | null; name: string | null; confirmed: boolean };
  quorum: { failure_tolerance: number | null };
  members: number;
  members_up: number;
  jobs: Record<"waiting" | "ready" | "running" | "done" | "dead", number>;
  progress: Progress[];
}

export interface Progress {
  configuration: string;
  phase: string;
  games: number;
  champion: { number: number; model: string; rating_milli_elo: number | null } | null;
  verdicts: { number: number; promoted: boolean; reason: string }[];
  learning?: { state: string; share: number; reason: string } | null;
}

export interface Memory {
  memory_mib: number;
  memory_used_mib: number;
}

export interface Member {
  node: string;
  name: string;
  role: string | null;
  state: string;
  http: string | null;
  zone: string | null;
  labels: string[];
  draining: boolean;
  resting?: string | null;
  slots: number;
  jobs: number;
  report: {
    load: Memory & { cores: number; cpu_percent: number };
    devices: (Memory & { model: string; busy_percent: number | null })[];
  } | null;
  work?: {
    done: number;
    failed: number;
    lost: number;
    slow?: number;
    trouble: string | null;
    drained_for?: string | null;
  } | null;
}

export interface Job {
  id: string;
  spec: { kind: string; configuration: string; priority: number; unique_key: string | null };
  state: string | { leased?: { node: string } };
  progress: [number, number];
  note: string;
  terms: { tenant: string; labels: string[] };
}

export interface Model {
  configuration: string;
  entry: { number: number; record: { hash: string }; evidence: { wins: number; losses: number } };
}

export interface CurvePoint {
  at_ms: number;
  date: string | null;
  games_per_second: number | null;
  losses: Record<string, number>;
  elo: number | null;
  elo_error: number | null;
}

/** The latest answer to each query, if there has been one. */
export interface Cluster {
  status?: Status;
  members?: Member[];
  running?: Job[];
  ready?: Job[];
  waiting?: Job[];
  delayed?: Job[];
  candidates?: Model[];
  curves?: { configuration: string; points: CurvePoint[] }[];
}
