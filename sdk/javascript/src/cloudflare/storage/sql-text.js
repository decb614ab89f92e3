// Inspects the text of a program's SQL, where workerd has SQLite's parser and authorizer.

/** Matches a comment, a quoted string or name, a word, or any other visible character. */
const TOKEN = /--[^\n]*|\/\*[^]*?(?:\*\/|$)|(?:'[^']*')+|(?:"[^"]*")+|(?:`[^`]*`)+|\[[^\]]*\]|[\w$\u0080-\ufefe\uff00-\uffff]+|\S/g;

const KEY_VALUE_TABLE = /^["`[]?_cf_kv["`\]]?$/i;
/** The tokens after which SQLite reads a string as the name of a table. The last five end the clause `UPDATE OR`. */
const BEFORE_TABLE = /^(?:\.|exists|from|into|join|on|references|table|to|update|view|abort|fail|ignore|replace|rollback)$/i;

/** @param {string} script */
function* tokensOf(script) {
  let previous = "";
  for (const { 0: token, index } of script.matchAll(TOKEN)) {
    if (token.startsWith("--") || token.startsWith("/*")) continue;
    yield { token, index, previous };
    previous = token;
  }
}

/**
 * Returns the offset of a script's last statement.
 *
 * @param {string} script
 */
export function lastStatementStart(script) {
  let start = 0;
  for (const { token, index, previous } of tokensOf(script)) if (previous === ";" && token !== ";") start = index;
  return start;
}

/**
 * Returns whether a script refers to the table of the key-value storage.
 *
 * @param {string} script
 */
export function usesKeyValueTable(script) {
  for (const { token, previous } of tokensOf(script)) {
    if (KEY_VALUE_TABLE.test(token) || (token.toLowerCase() === "'_cf_kv'" && BEFORE_TABLE.test(previous))) return true;
  }
  return false;
}
