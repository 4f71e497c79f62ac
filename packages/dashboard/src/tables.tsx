/** Browses the declared tables, page by page. It reads only on request, because each page is audited. */
import { useEffect, useState } from 'preact/hooks';
import type { Page, RowsSelection, TableDescription } from 'zlayer-consensus-lmdb';
import { boundsOf, type Match } from './row-selection.ts';
import { TableHead } from './table-head.tsx';
import { readAction } from './updates.ts';

const PAGE_ROWS = 50;

const MATCHES: Readonly<Record<Match, string>> = {
  equals: 'equals',
  startsWith: 'starts with',
  from: 'is at least',
  to: 'is below',
};

/** A row as tagged JSON. */
type Row = Readonly<Record<string, unknown>>;

/** `null` while the node has not responded. */
type Response<T> = { readonly result: T } | { readonly problem: string } | null;

/** Runs an action, and again when `request` is another object. */
function useAction<T>(token: string | null, name: string, request: object): Response<T> {
  const [latest, setLatest] = useState<{ request: object; response: Response<T> } | null>(null);
  useEffect(() => {
    const leaving = new AbortController();
    const settle = (response: Response<T>) => leaving.signal.aborted || setLatest({ request, response });
    readAction<T>(token, name, request, leaving.signal).then(
      (result) => settle({ result }),
      (error: Error) => settle({ problem: error.message }),
    );
    return () => leaving.abort();
  }, [token, name, request]);
  return latest?.request === request ? latest.response : null;
}

function Waiting({ response }: { readonly response: { readonly problem: string } | null }) {
  return response === null ? (
    <p class="quiet">Reading …</p>
  ) : (
    <p class="bad outcome" role="alert">
      {response.problem}
    </p>
  );
}

export function Tables({ token, isAllowed }: { readonly token: string | null; readonly isAllowed: boolean }) {
  return (
    <section aria-labelledby="tables">
      <div class="bar wraps">
        <h2 id="tables">Tables</h2>
        <p class="quiet">The node logs each page that you read.</p>
      </div>
      {isAllowed ? <Browser token={token} /> : <p>Reading tables needs a token with the role admin.</p>}
    </section>
  );
}

const NO_ARGUMENTS = {};

function Browser({ token }: { readonly token: string | null }) {
  const response = useAction<readonly TableDescription[]>(token, 'listTables', NO_ARGUMENTS);
  const [request, setRequest] = useState<PageRequest | null>(null);
  if (response === null || 'problem' in response) {
    return <Waiting response={response} />;
  }
  const tables = response.result;
  const key = tables.find(({ name }) => name === request?.body.table)?.key ?? [];
  const select = (selection: RowsSelection | null): void =>
    setRequest(selection && { body: { ...selection, limit: PAGE_ROWS }, previous: null, number: 1 });
  return (
    <>
      <SelectionForm tables={tables} onSelect={select} />
      {request !== null && <Rows token={token} request={request} keyFields={key} onRequest={setRequest} />}
    </>
  );
}

interface SelectionFormProps {
  readonly tables: readonly TableDescription[];
  /** `null` if the rows that are shown no longer belong to the form. */
  readonly onSelect: (selection: RowsSelection | null) => void;
}

function SelectionForm({ tables, onSelect }: SelectionFormProps) {
  const [order, setOrder] = useState({ table: tables[0]?.name ?? '', by: '' });
  const [problem, setProblem] = useState<string | null>(null);
  const { key = [], indexes = [] } = tables.find(({ name }) => name === order.table) ?? {};
  const fields = indexes.find(({ name }) => name === order.by)?.fields ?? key;
  const choose = (next: typeof order): void => {
    setOrder(next);
    setProblem(null);
    onSelect(null);
  };
  const onSubmit = (event: SubmitEvent): void => {
    event.preventDefault();
    // Safe: this is the handler of the form below, whose options of `match` are the keys of `MATCHES`.
    const form = new FormData(event.currentTarget as HTMLFormElement);
    try {
      const bounds = boundsOf(fields, form.getAll('value').map(String), form.get('match') as Match);
      onSelect({ table: order.table, by: order.by || undefined, ...bounds, reverse: form.get('direction') === 'down' });
      setProblem(null);
    } catch (error) {
      onSelect(null);
      setProblem(String(Object(error).message));
    }
  };
  const tableNames = tables.map(({ name }): Choice => [name, name]);
  const orders = indexes.map(({ name }): Choice => [name ?? '', `index ${name}`]);
  return (
    <form onSubmit={onSubmit}>
      <div class="selection">
        <Select name="table" label="Table" choices={tableNames} onChoice={(table) => choose({ table, by: '' })} />
        <Select
          key={order.table}
          name="by"
          label="Sorted by"
          choices={[['', 'key'], ...orders]}
          onChoice={(by) => choose({ ...order, by })}
        />
        <Select
          name="direction"
          label="Direction"
          choices={[
            ['up', 'ascending'],
            ['down', 'descending'],
          ]}
        />
      </div>
      <div class="selection">
        {fields.map((field) => (
          <label key={`${order.table}/${order.by}/${field}`}>
            {field}
            <input name="value" autocomplete="off" />
          </label>
        ))}
        <Select name="match" label="The last value" choices={Object.entries(MATCHES)} />
        <button type="submit" class="primary">
          Show rows
        </button>
      </div>
      <small>Fill in the fields from the left, or none. 42 is a number, and "42" is text.</small>
      {problem !== null && <Waiting response={{ problem }} />}
    </form>
  );
}

type Choice = readonly [value: string, text: string];

interface SelectProps {
  readonly name: string;
  readonly label: string;
  readonly choices: readonly Choice[];
  readonly onChoice?: (value: string) => void;
}

function Select({ name, label, choices, onChoice }: SelectProps) {
  return (
    <label>
      {label}
      <select name={name} onChange={({ currentTarget }) => onChoice?.(currentTarget.value)}>
        {choices.map(([value, text]) => (
          <option key={value} value={value}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}

interface PageRequest {
  readonly body: RowsSelection & { readonly limit: number; readonly cursor?: string | null };
  readonly previous: PageRequest | null;
  readonly number: number;
}

interface RowsProps {
  readonly token: string | null;
  readonly request: PageRequest;
  readonly keyFields: readonly string[];
  readonly onRequest: (request: PageRequest | null) => void;
}

function Rows({ token, request, keyFields, onRequest }: RowsProps) {
  const { body, previous, number } = request;
  const response = useAction<Page<Row>>(token, 'readRows', body);
  if (response === null || 'problem' in response) {
    return <Waiting response={response} />;
  }
  const { items, next } = response.result;
  const columns = [...new Set([...keyFields, ...items.flatMap(Object.keys).sort()])];
  const following = { body: { ...body, cursor: next }, previous: request, number: number + 1 };
  return (
    <>
      <div class="bar pages">
        <p class="quiet">{items.length === 0 ? 'No rows' : `Page ${number}`}</p>
        <div class="buttons">
          <button type="button" disabled={previous === null} onClick={() => onRequest(previous)}>
            Previous
          </button>
          <button type="button" disabled={next === null} onClick={() => onRequest(following)}>
            Next
          </button>
        </div>
      </div>
      <div class="scroll">
        <table class="rows">
          <TableHead columns={columns.map((name) => <bdi key={name}>{name}</bdi>)} />
          {items.map((row, index) => (
            <tbody key={index}>
              <tr>
                {columns.map((name) => (
                  <td key={name}>{Object.hasOwn(row, name) && <Cell value={row[name]} />}</td>
                ))}
              </tr>
            </tbody>
          ))}
        </table>
      </div>
    </>
  );
}

/** Text is shown as it is. Other values are JSON in another font, so that 42 and "42" differ. */
function Cell({ value }: { readonly value: unknown }) {
  return typeof value === 'string' ? <bdi>{value}</bdi> : <bdi class="value">{JSON.stringify(value)}</bdi>;
}
