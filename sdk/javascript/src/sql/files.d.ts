/** The build and the test kit import an SQL file as its text. */
declare module "*.sql" {
  const script: string;
  export default script;
}
