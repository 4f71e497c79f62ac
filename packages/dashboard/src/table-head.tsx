/** The row of column headings of a table. */
import type { ComponentChild } from 'preact';

export function TableHead({ columns }: { readonly columns: readonly ComponentChild[] }) {
  return (
    <thead>
      <tr>
        {columns.map((column, index) => (
          <th key={index} scope="col">
            {column}
          </th>
        ))}
      </tr>
    </thead>
  );
}
