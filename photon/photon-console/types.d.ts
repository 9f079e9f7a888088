// Types shared by the pages. The APIs' messages are in api.d.ts, which generate-types.js writes.

/** The calls of a service, by `Service/Method`. */
type Calls = Record<string, { request: object; response: object; row: unknown }>;
/** A form's input, by field name. */
type Values = Record<string, any>;
type Content = import("preact").ComponentChildren;
/** A component whose properties are the parameters in the URL. */
type Page = (parameters: Record<string, string>) => Content;
type Tone = "good" | "warn" | "bad" | "neutral";
type Choice = string | [value: string, label: string];
/**
 * `admin`: a token for all projects. `operator`: one from the nodes' `tokens.toml`, or a user with that role.
 * `user`: any user, or an operator.
 */
type Audience = "admin" | "operator" | "user";

interface Section {
  title: string;
  icon: string;
  audience?: Audience;
  /** Its resources do not belong to the selected project. */
  isGlobal?: boolean;
  /** It has no entry in the sidebar. */
  isHidden?: boolean;
  tabs: Record<string, [title: string, page: Page, audience?: Audience]>;
  details?: Record<string, Page>;
}

interface Field {
  name: string;
  label: string;
  type?: "number" | "checkbox" | "textarea" | "file" | "files" | "password";
  value?: string | number | boolean;
  required?: boolean;
  hint?: string;
  options?: Choice[] | (() => Promise<Choice[]>);
  /** The label of an empty first option. */
  blank?: string;
  /** The fields of the request that it sets, if their names differ. It shows the errors about them. */
  apiNames?: string[];
  when?: (values: Values) => unknown;
  advanced?: boolean;
}

/** A field of an edit form. Its name is that of the request's field, and its value is the current one. */
interface Setting extends Field {
  /** Default: the name with hyphens. */
  flag?: string;
  /** Converts the input to the flag's value. */
  toFlag?: (input: any) => unknown;
  /** Converts the input to the request's value. */
  toRequest?: (input: any) => unknown;
}

/** A button and its dialog. */
interface Action {
  label: string;
  /** The name of the resource that it applies to. */
  subject?: string;
  text?: string;
  /** Shown between the text and the fields. */
  details?: Content;
  danger?: boolean;
  /** Default: editors and admins. */
  role?: "viewer" | "admin" | "operator";
  /** It can be applied to several rows at once. */
  isBulk?: boolean;
  /** Its subject does not belong to the selected project. */
  isGlobal?: boolean;
  fields?: Field[];
  command: (values: Values) => string;
  run: (values: Values, task: Task) => Promise<any>;
  /** Keeps the dialog open to show what `run` returned. */
  result?: (returned: any) => Content;
  /** Offers ways out of an error. They open above the form, which keeps its input. */
  fixes?: (suggestion: SuggestedFix) => Actions;
  /** Continues with another form, which gets what `run` returned. */
  nextStep?: (returned: any) => Action;
  /** Where to go on success. */
  next?: string;
}
/** An action that stays in the project in which its button was shown. */
interface BoundAction extends Action {
  /** The project file that manages the action's resource. */
  file?: string;
  project: string;
}
/** A change that a service suggests. An argument is absent if the user must choose it. */
interface SuggestedFix {
  kind: string;
  arguments: Record<string, string>;
}
/** `photon.advice.v1.ErrorDetail`. An error of an earlier release has none of its fields. */
interface ErrorDetail {
  field?: string;
  missing?: string;
  reason?: string;
  fix?: SuggestedFix;
}
/** The API calls for one kind of suggestion. */
interface Fix extends Pick<Action, "role" | "danger" | "isGlobal" | "run" | "result"> {
  kind: string;
  /** The words after `photon`, as in `FixKind::command`. An upper-case word is the argument with that name in lower case. */
  command: string;
  label: (values: Values) => string;
  text?: (values: Values) => string;
  /** For the arguments that a service may leave to the user. */
  fields?: Field[];
}
type RowAction<Row> = (row: Row) => Action;
type Actions = (Action | false | "" | undefined)[];

interface Task {
  title: string;
  state: "running" | "done" | "failed";
  message: string;
  fraction?: number;
  cancel?: () => void;
  report: (message: string, fraction?: number) => void;
  /** Closes the dialog. The task goes on in the task list. */
  detach: () => void;
}

interface Table<Row> {
  /** Plural, lower case. */
  noun: string;
  heading?: string;
  columns: Record<string, (row: Row) => Content>;
  /** Identifies a row among the others. Default: its `id`, or else its `name`. */
  key?: (row: Row) => string;
  /** What to do when there are no rows. */
  empty?: string;
  actions?: Actions;
  rowActions?: (row: Row) => Actions;
}

declare module "oidc-provider";

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(target: Element, socket: WebSocket);
    scaleViewport: boolean;
    background: string;
    focus(): void;
    sendCtrlAltDel(): void;
  }
}
