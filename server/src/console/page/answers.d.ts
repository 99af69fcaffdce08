// The answers of console/answer, as far as the pages read them. `components/ctl/src/console` makes them.

interface Answer {
  /** The command that gives the same answer. */
  command: string;
  head: string;
  /** Remarks on what the answer lacks. */
  gaps: string[];
  as_of: string;
}

interface Status extends Answer {
  verdict: "healthy" | "degraded" | "unavailable";
  summary: string;
  answered_by: number;
  problems: { code: string; what: string; next: string[] }[];
  regions: { count: number; damaged: number; verified: number; unverified: number };
  stores: Store[];
  /** Null: placement does not answer. */
  operations: Operation[] | null;
  last_backup: { id: string; taken_at: string } | null;
  backed_up_to: string | null;
  standby: { at: string } | null;
  restore: { backup: string; from: string; to: string } | null;
}

interface Store {
  id: number;
  address: string;
  zone: string;
  state: "up" | "down" | "draining" | "removed";
  silent_seconds: number | null;
  is_unfit: boolean;
  has_fault: boolean;
  obstacle: string | null;
  regions: number | null;
  leads: number | null;
  used_bytes: number | null;
  free_bytes: number | null;
  capacity_bytes: number | null;
  version: string;
  commit: string | null;
  labels: string[];
  started: string;
  // A store that does not answer has none of these.
  writes_per_second?: number;
  reads_per_second?: number;
  write_p99_seconds?: number;
  stage_seconds?: number[];
  cpu_wait_percent?: number;
  clock_offset_seconds?: number;
  cache_hit_percent?: number;
}

interface Region extends Answer {
  id: number;
  start_key: string;
  end_key: string;
  size_bytes: number;
  key_count: number;
  writes_per_second: number;
  reads_per_second: number;
  leader: number | null;
  copies: Copy[];
  copies_counted: number;
  copies_wanted: number;
  explanation: string;
  verified: string | null;
  pins: Pin[];
}

interface Pin {
  region: number;
  start_key: string;
  kind: "split" | "copies" | "leader";
  stores: number[];
  /** Null: until it is released. */
  until: string | null;
  by: string;
}

interface Copy {
  store: number;
  role: string;
  state: string;
  is_live: boolean;
  is_behind: boolean;
  is_damaged: boolean;
  lag_entries: number | null;
}

interface Operation {
  id: number;
  what: string;
  by: string;
  region: number | null;
  store: number | null;
  state: "running" | "done" | "cancelled" | "failed" | "unknown";
  done_percent: number;
  started: string;
  age_seconds: number;
  reason: string;
  why: string | null;
}

interface Column {
  start_key: string;
  end_key: string;
  first_region: number;
  regions: number;
}

interface Cell {
  state: string;
  copies: number;
  leads: number;
  size_bytes: number;
  requests_per_second: number;
}

interface RegionMap extends Answer {
  columns: Column[];
  stores: { id: number; zone: string; cells: (Cell | null)[] }[];
}

interface Heat extends Answer {
  by: string;
  span_seconds: number;
  step_seconds: number;
  columns: Column[];
  steps: { at: string; rates: number[] }[];
}

interface Chart {
  title: string;
  legend: { label: string; colour: string; is_faint: boolean }[];
  svg: string | null;
}

interface Upgrade extends Answer {
  next: string | null;
  stores: { id: number; is_silent: boolean; version: string; commit: string | null; cluster_version_max: number; regions_behind: number }[];
}

interface Caller {
  name: string;
  requests_per_second: number;
  written_bytes_per_second: number;
  read_bytes_per_second: number;
  refusals_per_second: number;
  delays_per_second: number;
  p99_seconds: number;
  share_percent: number;
  quota: string | null;
}

interface SlowRequest {
  ended: string;
  store: number;
  client: string;
  method: string;
  region: number;
  size_bytes: number;
  seconds: number;
  stage_seconds: number[];
  error: string | null;
}

/** The answer of each view. */
interface Views {
  cluster: { status: Status; map: RegionMap };
  heat: Heat;
  history: Answer & { charts: Chart[] };
  events: Answer & { events: { at: string; text: string; is_warning: boolean }[] };
  store: Answer & Store & { differing_settings: string[] };
  region: Region;
  find: Region;
  operations: Answer & { operations: Operation[] };
  /** An operation that is not known has only its id and state. */
  operation: Answer & (Operation | Pick<Operation, "id" | "state">);
  pins: Answer & { pins: Pin[] };
  clients: Answer & { clients: Caller[] };
  slow: Answer & { requests: SlowRequest[] };
  feeds: Answer & { feeds: { name: string; from: string; to: string; created: string; backed_up_to: string | null }[] };
  upgrade: Upgrade;
}
