// What the server sends (`src/console/sections.rs`), and what the viewer has chosen. Not served.

/** The sections of all events so far. Only `phase` is there before the first live event. */
interface State {
  phase: "connecting" | "live" | "paused" | "lost" | "standby" | "login" | "busy";
  why?: string;
  edition?: string;
  identity?: string;
  now_ms?: number;
}

interface Board extends State {
  now_ms: number;
  summary: { ok: boolean; all_clear: string; notes: string[]; unlisted: number; unplotted: number };
  problems: List<Problem>;
  units: Unit[];
  managers: Manager[];
  pairs: List<Pair>;
  regions: List<Region>;
  takeovers: List<Takeover>;
  plots: Plots;
}

interface Choices {
  find: string;
  span: string;
  rows: number;
  /** The time at which the plots are read; null for now. */
  cursor_ms: number | null;
  /** The command that was just copied. */
  copied: string;
}

interface Following {
  /** Asks for a new stream, because the choices or the login have changed. */
  renew(): void;
  stop(): void;
}

interface List<T> {
  count: number;
  rows: T[];
}

interface Problem {
  label: string;
  urgent: boolean;
  text: string;
  remedies: { advice: string; command: string | null }[];
  /** Its command gives the subject up. */
  retires: boolean;
}

interface Build {
  version: string;
}

interface Unit {
  id: string;
  host: string;
  address: string;
  media: string;
  media_bytes: number;
  free_bytes: number;
  growable_bytes: number;
  level: string;
  connections: number;
  witness: boolean;
  draining: boolean;
  build: Build | null;
  problem: Problem | null;
}

interface Manager {
  address: string;
  host_name: string | null;
  role: string;
  why: string | null;
  build?: Build;
}

interface Fill {
  used_bytes: number;
  max_bytes: number;
}

interface Member {
  id: string;
  address: string;
  role: string;
  why: string;
  last_served: string | null;
  transport: string | null;
  fallbacks: string[];
  process_id: number;
  host: string;
  kind: string | null;
  build: Build | null;
}

interface Pair {
  name: string;
  members: Member[];
  lag_sets: number | null;
  protections: string[];
  state: Fill | null;
  journal: Fill | null;
  service: "served" | "stopped" | "unserved";
  problem: Problem | null;
}

interface Region {
  name: string;
  kind: string;
  size: number;
  owner: string;
  generation: number;
  copies: string | null;
  last_commit: { at: number } | { before: number } | null;
  commits_per_s: number | null;
}

interface Steps {
  detect_us: number;
  fence_us: number;
  read_us: number;
  resume_us: number;
  total_us: number;
  fenced_generation: number;
  last_sequence: number;
  unread_sets: number;
  unread_bytes: number;
  torn_sets: number;
}

interface Takeover {
  region: string;
  generation: number;
  unix_ms: number;
  owner: string;
  fenced_owner: string;
  cause: "unknown" | "outage" | "lost" | "silent" | "closed" | "asked";
  steps: Steps | null;
}

type Values = (number | null)[];

interface Plots {
  end_ms: number;
  step_ms: number;
  commits_per_s: Values;
  flush_mean_us: Values;
  flush_longest_us: Values;
  lag_sets: Values;
}

type Child = Node | string | false | null | undefined;
