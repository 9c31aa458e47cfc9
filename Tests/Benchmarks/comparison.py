"""Prints the results of several programs side by side."""


def print_table(title, programs, columns):
    """Each column has the values of one program, by the name of the row. Brackets show the ratio to the first program."""

    def cell(column, row):
        if row not in column:
            return ""
        value, first = column[row], columns[0].get(row)
        ratio = f" ({value / first:.2f})" if first and column is not columns[0] else ""
        return f"{value:,.{2 if value < 10 else 1 if value < 100 else 0}f}{ratio}"

    print(f"\n| {title} | {' | '.join(map(str, programs))} |\n|{' -- |' * (len(columns) + 1)}")
    for row in dict.fromkeys(row for column in columns for row in column):
        print(f"| {row} | {' | '.join(cell(column, row) for column in columns)} |")
    print(flush=True)
