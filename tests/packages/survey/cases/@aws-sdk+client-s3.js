import { GetObjectCommand, ListObjectsV2Command, PutObjectCommand, S3Client } from "@aws-sdk/client-s3";

export const work = "Put, get and list objects, with signatures that the mock verifies";
export const expected = ["Grüße", true];

export async function run(mock) {
  const credentials = { accessKeyId: "test-id", secretAccessKey: "test-secret" };
  const client = new S3Client({ endpoint: mock, forcePathStyle: true, region: "eu-west-1", credentials });
  await client.send(new PutObjectCommand({ Bucket: "bucket", Key: "sdk.txt", Body: "Grüße" }));
  const { Body } = await client.send(new GetObjectCommand({ Bucket: "bucket", Key: "sdk.txt" }));
  const text = await Body.transformToString();
  const { Contents } = await client.send(new ListObjectsV2Command({ Bucket: "bucket" }));
  return [text, Contents.some(({ Key }) => Key === "sdk.txt")];
}
