import protobuf from "protobufjs";

export const work = "Parse a schema, encode and decode";
export const expected = [[10, 2, 195, 188, 16, 172, 2], { name: "ü", id: "300" }];

export function run() {
  const User = protobuf.parse(`syntax = "proto3"; message User { string name = 1; int64 id = 2; }`).root.lookupType("User");
  const bytes = User.encode({ name: "ü", id: 300 }).finish();
  return [[...bytes], User.toObject(User.decode(bytes), { longs: String })];
}
