/** What JSON can say. */
export type Json = string | number | boolean | null | readonly Json[] | { readonly [key: string]: Json | undefined };

/** A type without what JSON would lose or change: functions, and so a `Date`, a `Map` and a `Set`; a `bigint`; what is `unknown`. */
type Kept<T> = T extends Json ? T : T extends Function ? never : T extends object ? { [Key in keyof T]: Kept<T[Key]> | Extract<T[Key], undefined> } : never;

/** A value that JSON can say. Its type may be an `interface`, which TypeScript does not take for `Json` itself. */
export type AsJson<T> = Json | (T & Kept<T>);
