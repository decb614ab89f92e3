import { AwsClient } from "aws4fetch";

export const work = "Sign a PUT, which the mock verifies";
export const expected = 200;

export async function run(mock) {
  const client = new AwsClient({ accessKeyId: "test-id", secretAccessKey: "test-secret", service: "s3", region: "eu-west-1", retries: 0 });
  return (await client.fetch(`${mock}/bucket/aws4fetch.txt`, { method: "PUT", body: "hello" })).status;
}
