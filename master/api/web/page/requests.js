// The requests to the HTTP API that each view needs. See docs/http-api.md.

import { agentOf, fileOf } from "./state.js";

const ROWS = 100;
const AGENTS_MAX = 1000;

/** Builds a path from a template literal, and quotes the values in it. */
export function api(texts, ...values) {
  return String.raw(texts, ...values.map(encodeURIComponent));
}

/** The path below which the agent's files and usage of the task in this view are. */
export function sandboxOf(state) {
  const { id, query } = state.route;
  return api`/v1/agents/${agentOf(state)}/tasks/${query.framework ?? ""}/${id}`;
}

/** The requests of a view, by the name of their response. `needs_leader`: followers lack this state. See poller.js for `interval_ms`. */
export function requests(state) {
  const { view, id, query } = state.route;
  const after = query.after ?? "";
  const newest = (path, filters) => ({ path, query: { completed: true, reverse: true, limit: ROWS, after, ...filters } });
  switch (view) {
    case "jobs":
      return { jobs: newest("/v1/jobs") };
    case "job":
      return { job: { path: api`/v1/jobs/${id}`, needs_leader: true }, explanation: { path: api`/v1/jobs/${id}/explanation`, needs_leader: true } };
    case "agents":
      return { agents: { path: "/v1/agents", query: { limit: AGENTS_MAX, after } } };
    case "agent":
      return {
        agent: { path: api`/v1/agents/${id}` },
        tasks: newest("/v1/tasks", { agent_id: id }),
        isolation: { path: api`/v1/agents/${id}/isolation`, is_local: true },
      };
    case "tasks":
      return { tasks: newest("/v1/tasks", { name: query.text ?? "", state: query.state ?? "", framework_id: query.framework ?? "" }) };
    case "task":
      return taskRequests(state);
    case "framework":
      return { framework: { path: api`/v1/frameworks/${id}`, needs_leader: true, interval_ms: 1000 }, explanation: { path: api`/v1/frameworks/${id}/explanation`, needs_leader: true, interval_ms: 1000 } };
    case "roles":
      return { roles: { path: "/v1/roles", query: { after }, needs_leader: true } };
    case "frameworks":
      return { frameworks: { path: "/v1/frameworks", query: { after } } };
    default:
      return {};
  }
}

function taskRequests(state) {
  const { id, query } = state.route;
  const fence = query.fence ?? "";
  const task = { path: api`/v1/tasks/${query.framework ?? ""}/${id}`, query: { fence } };
  if (!agentOf(state)) return { task };
  const onAgent = (name, filters) => ({ path: `${sandboxOf(state)}/${name}`, query: filters, is_local: true, interval_ms: 1000 });
  return {
    task,
    file: onAgent("file", { fence, path: fileOf(state.route), offset: query.at ?? "" }),
    directory: onAgent("directory", { fence, path: query.directory ?? "" }),
    launches: onAgent("launches"),
    usage: onAgent("usage"),
  };
}
