// Limits of history, editor, logs and terminal. Pods and other users choose the data, so each has a bound.

/** Number of changes that the history shows at first, and adds on request. */
export const HISTORY_CHANGES = 20;
/** Pages of versions that one read of the history asks for. */
export const HISTORY_PAGES_MAX = 50;
/** Attempts of a write while controllers change the object's status. */
export const WRITE_ATTEMPTS_MAX = 10;

/** Size of the table of a line comparison, in cells. Beyond it, all lines between the first and last difference count as changed. */
export const COMPARE_CELLS_MAX = 4_000_000;
/** Unchanged lines that are shown around a change. */
export const CONTEXT_LINES = 3;

/** Containers whose logs are open at once. */
export const LOG_STREAMS_MAX = 30;
/** Earlier lines that each container contributes. */
export const LOG_TAIL_LINES = 200;
export const LOG_LINES_MAX = 2000;
/** Lines that are drawn while the view follows. Drawing all would fall behind a busy log. */
export const LOG_FOLLOWED_LINES = 150;
export const LOG_LINE_CHARS_MAX = 4000;
export const LOG_PAINT_PERIOD_MS = 150;
export const LOG_RETRY_MS = 2000;

export const SCROLLBACK_LINES_MAX = 1000;
/** Longest parameter text of an escape sequence. The rest is ignored. */
export const SEQUENCE_CHARS_MAX = 128;
/** Longest text of one cell: a character with its combining marks. */
export const CELL_CHARS_MAX = 16;
