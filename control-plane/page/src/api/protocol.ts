// Routes and messages that the server offers to the page. Everything else is the Kubernetes API under `/api` and `/apis`.
//
// Rules for all routes:
// - Every `fetch`, also of the Kubernetes API, sends the page key in the header `KEY_HEADER`. Every WebSocket offers the
//   subprotocol `KEY_PROTOCOL + key` beside its real one. `session.ts` has both.
// - An error is a Kubernetes `Status` object with its HTTP code. 401 means "sign in".
// - Times are seconds since 1970. Every text can come from an attacker.
// - `/ui/` serves `index.html`, and `/ui/NAME` the other files of `dist/`. Other paths do not exist, so the page routes by the
//   fragment. Files in `assets/` are cached forever, so their names must contain a hash.
// - The content policy allows scripts, styles, fonts and connections of the own origin, and images also as `data:`. It forbids
//   inline scripts, `<style>` elements and `style` attributes in markup; `element.style` and Svelte's `style:` work.

// ---------------------------------------------------------------------------------------------------------------- sessions

/**
 * Header with the page key: 32 random bytes in base64url, which the page keeps in `localStorage`.
 *
 * The session cookie holds the user's token, encrypted with this key. Browsers send a cookie to every port of a host, but
 * `localStorage` belongs to one origin. So the cookie alone is no credential, and another site cannot forge a request.
 */
export const KEY_HEADER = 'X-Trireme-Page';
/** Start of the WebSocket subprotocol that carries the page key. The server never selects it. */
export const KEY_PROTOCOL = 'page-key.trireme.io.';

/** `GET` returns a {@link Session}. `POST` takes a {@link SignIn}, and `DELETE` signs out; both return the new session. */
export const SESSION_PATH = '/ui/api/session';
/** `GET ?issuer=URL` returns an {@link IssuerLogin}. It needs no credentials. */
export const ISSUER_PATH = '/ui/api/issuer';

/**
 * State of the session. It is also returned, with 200, to a caller without valid credentials.
 *
 * The loopback proxy of `trireme ui` passes `/ui/`, `/api` and `/apis` on with the credentials of the kubeconfig. The page is
 * then signed in at once, by `certificate` or `token`. The proxy checks the origin itself, and removes the headers `Cookie`,
 * `Origin` and `Sec-Fetch-*`.
 */
export interface Session {
  /** Absent if the caller must sign in. */
  user?: {
    name: string;
    groups: string[];
    /** Only a `cookie` can be signed out. */
    by: 'cookie' | 'certificate' | 'token';
    expiresAt?: number;
  };
  /** URLs of the OpenID Connect issuers of the authentication configuration. */
  issuers: string[];
}

export type SignIn =
  | { token: string }
  /** End of the code flow. The server exchanges the code, so the token never reaches a script. */
  | { issuer: string; code: string; verifier: string; redirectUri: string };

/** Start of the code flow with PKCE. The issuer redirects to `/ui/?code=…&state=…`. */
export interface IssuerLogin {
  authorizationEndpoint: string;
  /** The issuer's first audience. The client is public: it has no secret. */
  clientId: string;
  scope: string;
}

// ----------------------------------------------------------------------------------------------------------------- objects

/** Names an object in a query: `GROUP/RESOURCE/NAMESPACE/NAME`, such as `apps/deployments/shop/web` or `/nodes//n1`. */
export type ObjectId = string;

export interface ObjectRef {
  id: ObjectId;
  /** Empty for the core group. */
  group: string;
  version: string;
  /** Plural name, as in the API's paths. */
  resource: string;
  kind: string;
  /** Empty for an object of the cluster. */
  namespace: string;
  name: string;
}

/** `waiting`: starting, rolling out or being deleted. `done`: completed, or scaled to zero. `none`: the kind has no state. */
export type Health = 'ok' | 'waiting' | 'trouble' | 'done' | 'none';
export type HealthCounts = Record<Health, number>;

export interface ObjectSummary extends ObjectRef {
  health: Health;
  /** Few words, such as `2/3 ready`, `Unschedulable`, `CrashLoopBackOff` or `Terminating`; may be empty. */
  status: string;
  createdAt: number;
}

// ------------------------------------------------------------------------------------------------------------------ stream

/**
 * `GET` with a {@link StreamQuery} returns one {@link Frame} in each line. To change the query, open a new stream.
 *
 * The first frame comes at once and has all parts. Later ones have only the parts that changed. They come at most twice a
 * second, and less often if they are costly. A frame without parts comes at least every 10 s. When the body ends without
 * `end`, connect again. The server refuses too many streams with 429.
 */
export const STREAM_PATH = '/ui/api/stream';

export interface StreamQuery {
  /** Restricts `overview`, `changes` and `found` to a namespace. */
  namespace?: string;
  /** Asks for `cluster`, `nodes`, `overview` and `changes`. */
  overview?: 'true';
  /** Asks for `found`: objects with this text in their name. Empty finds the workloads, pods and services without an owner. */
  find?: string;
  /** Asks for `map`. The request fails with 403 unless the caller may get this object. */
  map?: ObjectId;
  /** Ids of the groups of the map whose members are wanted. The parameter is repeated, at most 16 times. */
  open?: string[];
}

/** All parts except `cluster` and the use of nodes show one revision. Each has only what the caller may list. */
export interface Frame {
  revision: number;
  /** The server's clock. */
  now: number;
  /** Namespaces in which the caller may see something, sorted. Every stream has them. */
  namespaces?: string[];
  /** `null` unless the caller may get the path `/metrics`. It follows the first frame by a moment. */
  cluster?: Cluster | null;
  /** `null` unless the caller may list nodes. */
  nodes?: NodeChanges | null;
  overview?: Overview;
  /**
   * Newest first, at most 100: the last change of each object in the last hour. Objects of controllers are left out. From the time
   * before its start, a server knows only creations.
   */
  changes?: RecentChange[];
  found?: Found;
  /** `null` if the object does not exist. */
  map?: RelationMap | null;
  /** Last frame. 401: sign in again. 403: the permission has ended. 503: connect again, to reach a working server. */
  end?: { code: number; message: string };
}

export interface Cluster {
  alarms: { kind: string; /** Empty for the whole cluster. */ server: string; cause: string; remedy: string }[];
  servers: Server[];
  /** `null` if the store cannot be read. A time of 0 means never; a period of 0 that backups are turned off. */
  backup: { lastAt: number; verifiedAt: number; periodSeconds: number } | null;
}

export interface Server {
  name: string;
  address: string;
  role: 'Leader' | 'Follower' | 'Learner' | 'Unknown' | string;
  health: 'Healthy' | 'CatchingUp' | 'Lagging' | 'Stalled' | 'MissingKey' | 'NoQuorum' | 'Unreachable' | 'Quarantined';
  /** Reason for the health; empty if it is healthy. */
  message: string;
  /** Log entries behind the most advanced server; `null` if it does not answer. */
  lag: number | null;
  version: string;
}

/** Differences to the earlier frames of this stream. The first one has all nodes, and `reset`. */
export interface NodeChanges {
  reset: boolean;
  set: NodeRow[];
  removed: string[];
}

/** CPU in millicores, memory in MiB. Requests and pods need the right to list all pods, use that for `metrics.k8s.io`. */
export type NodeRow = [
  name: string,
  state: 'ready' | 'cordoned' | 'notReady',
  cpuAllocatable: number,
  cpuRequested: number | null,
  cpuUsed: number | null,
  memoryAllocatable: number,
  memoryRequested: number | null,
  memoryUsed: number | null,
  pods: number | null,
];

export interface Overview {
  pods: HealthCounts;
  /** Deployments, StatefulSets, DaemonSets and Jobs. */
  workloads: HealthCounts;
  /** Pods that do not run as they should, `trouble` before `waiting`. Pods of one owner with one status share an entry. At most 50. */
  troubled: Troubled[];
}

export interface Troubled extends ObjectSummary {
  /** Cause as the pod's status tells it; may be empty. */
  cause: string;
  /** Number of pods that this one stands for, itself included. */
  count: number;
}

export interface RecentChange extends ObjectRef {
  at: number;
  action: 'created' | 'changed' | 'deleted';
}

export interface Found {
  /** At most 200, the worst health first. */
  objects: ObjectSummary[];
  total: number;
}

/** At most 400 items. One path connects any two of them, if the direction of edges is ignored. */
export interface RelationMap {
  root: ObjectId;
  items: MapItem[];
  edges: MapEdge[];
  /** True if items were left out. */
  isTruncated: boolean;
}

export type MapItem =
  | ({ type: 'object' } & ObjectSummary)
  /** An object that pods need, but that does not exist. */
  | ({ type: 'missing' } & ObjectRef)
  | MapGroup;

/** Stands for more than 5 objects of one kind with the same relation to one item. */
export interface MapGroup {
  type: 'group';
  id: string;
  kind: string;
  count: number;
  health: HealthCounts;
  /** Present if the group is in `open`. At most 100, the worst health first. */
  members?: ObjectSummary[];
}

/**
 * Reads "`from` owns `to`". `routes`: Ingress to Service. `selects`: Service to workload or pods. `uses`: workload to ConfigMap,
 * Secret, claim or ServiceAccount. `restricts`: NetworkPolicy, `protects`: PodDisruptionBudget, `scales`: autoscaler, each to
 * a workload. `runs`: Node to pods. `contains`: Namespace to objects.
 */
export interface MapEdge {
  from: string;
  to: string;
  relation: 'owns' | 'routes' | 'selects' | 'uses' | 'restricts' | 'protects' | 'scales' | 'runs' | 'contains';
}

// --------------------------------------------------------------------------------------------------------------------- why

/**
 * `GET ?object=ID` returns a {@link Why}, as `trireme why` does: for a pod that is pending or does not start, a workload, a
 * service, a claim, a node, and any object whose deletion is held. It can be costly; ask again at most every 3 s.
 */
export const WHY_PATH = '/ui/api/why';

export interface Why {
  object: ObjectSummary;
  /** To be read after the object's name: `is pending: of 3 nodes 2 lack memory and 1 is cordoned`. */
  summary: string;
  /** One sentence each, the most important first. */
  facts: string[];
  /** A command or step that helps; may be empty. */
  help: string;
  /** A container in the object's namespace whose log may tell more. */
  log?: { pod: string; container: string; previous: boolean };
  /** Present if a pod fits on no node: the object itself, or a pod of the workload. */
  funnel?: Funnel;
  /** Present while the object is being deleted. `dependents` has at most 50 objects that it owns or contains. */
  deletion?: { since: number; finalizers: string[]; dependents: ObjectSummary[] };
  /** Resources that the answer does not consider, because the caller may not list them. */
  unseen: string[];
}

export interface Funnel {
  /** Number of all nodes. */
  nodes: number;
  /**
   * In the order of the scheduler's filters. `text` follows the number: `lack memory (largest free 1 GiB of 2 GiB asked)`. A node
   * can lack several resources, so `excluded` can add up to more than `nodes`. `remaining` never grows, and ends with 0.
   */
  steps: { text: string; excluded: number; remaining: number }[];
}

/**
 * `GET ?namespace=NS&pod=NAME&target=TARGET` returns a {@link Connection}, as `trireme debug network` does. A target is
 * `web`, `web.shop:80`, `10.96.0.10:53/UDP` or `pod/NAME:8080`. Without one, the answer tells which policies isolate the pod.
 */
export const CONNECTION_PATH = '/ui/api/connection';

export interface Connection {
  /** The way, in order. Names are `From`, `To`, `Name`, `Service`, `Services`, `Incoming` and `Outgoing`. */
  steps: { name: string; text: string }[];
  /** At most 100, blocked ones first. `pod` is `NAMESPACE/NAME`, or `-`. `isAllowed` is null if it is unknown. */
  endpoints: { address: string; pod: string; node: string; policies: string; isAllowed: boolean | null }[];
  /** `unknown`: there is no target, it is outside of the cluster, or objects decide that the caller may not list. */
  outcome: 'open' | 'partly' | 'stopped' | 'unknown';
  /** The outcome as a sentence: `blocked by network policies: shop/deny-all`. */
  result: string;
  unseen: string[];
}
