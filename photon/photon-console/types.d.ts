// Types shared by the pages.

/** A message of a JSON API; see docs/openapi. */
type Resource = Record<string, any>;
/** A form's input, by field name. */
type Values = Record<string, any>;
type Content = import("preact").ComponentChildren;
/** A component whose properties are the parameters in the URL. */
type Page = (parameters: Record<string, string>) => Content;
type Tone = "good" | "warn" | "bad" | "neutral";
type Choice = string | [value: string, label: string];

interface Section {
  title: string;
  icon: string;
  operatorsOnly?: boolean;
  tabs: Record<string, [title: string, page: Page, operatorsOnly?: boolean]>;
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
  /** Recognizes the API's errors about this field, if they do not name it. */
  errors?: RegExp;
  when?: (values: Values) => unknown;
  advanced?: boolean;
}

/** A button and its dialog. */
interface Action {
  label: string;
  /** The name of the resource that it applies to. */
  subject?: string;
  text?: string;
  danger?: boolean;
  /** Default: editors and admins. */
  role?: "viewer" | "admin";
  fields?: Field[];
  command: (values: Values) => string;
  run: (values: Values, task: Task) => Promise<any>;
  /** Keeps the dialog open to show what `run` returned. */
  result?: (returned: any) => Content;
  /** Where to go on success. */
  next?: string;
}
type RowAction = (row: Resource) => Action;
type Actions = (Action | false | undefined)[];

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

interface Table {
  /** Plural, lower case. */
  noun: string;
  heading?: string;
  columns: Record<string, (row: Resource) => Content>;
  /** What to do when there are no rows. */
  empty?: string;
  actions?: Actions;
  rowActions?: (row: Resource) => Actions;
}

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(target: Element, socket: WebSocket);
    scaleViewport: boolean;
    background: string;
    focus(): void;
    sendCtrlAltDel(): void;
  }
}
