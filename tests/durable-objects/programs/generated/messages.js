// The bodies of generated requests and responses, the ways to read them, and their descriptions.

const encode = (text) => new TextEncoder().encode(text);

function streamOf(chunks, type) {
  return new ReadableStream({
    type,
    pull(controller) {
      if (chunks.length > 0) return controller.enqueue(chunks.shift());
      controller.close();
      controller.byobRequest?.respond(0);
    },
  });
}

function form() {
  const data = new FormData();
  data.append("a", "one\ntwo\r\né");
  data.append("a", "");
  data.append("é file", new File([Uint8Array.of(0, 255, 13, 10)], "ü.bin", { type: "image/png" }));
  data.append("blob", new Blob(["blob"]));
  return data;
}

export const BODIES = {
  null: () => null,
  empty: () => "",
  text: () => "é😀\n",
  json: () => '{"a":[1,"é"]}',
  large: () => "0123456789".repeat(30_000),
  number: () => 7,
  object: () => ({ a: 1 }),
  buffer: () => Uint8Array.of(0, 10, 255).buffer,
  view: () => new DataView(encode("[1234]").buffer, 1, 4),
  blob: () => new Blob(["a=", Uint8Array.of(49)], { type: "Application/X-WWW-Form-URLEncoded" }),
  untypedBlob: () => new Blob(["0123"]).slice(1, 3),
  parameters: () => new URLSearchParams([["a", "é &"], ["a", "\n"]]),
  form,
  emptyForm: () => new FormData(),
  stream: () => streamOf([encode('"'), Uint8Array.of(0xc3), new Uint8Array(), Uint8Array.of(0xa9, 0x22)]),
  byteStream: () => streamOf([encode("by"), encode("tes")], "bytes"),
  emptyStream: () => streamOf([]),
  blobStream: () => new Blob(["from a blob"]).stream(),
};

/** A form's boundary is random. */
const withoutBoundary = (text) => text.replace(/\b[0-9a-f]{32}\b/g, "BOUNDARY");

function describeText(text) {
  const plain = withoutBoundary(text);
  return plain.length > 600 ? `${plain.length} long: ${plain.slice(0, 20)} ${plain.slice(-20)}` : plain;
}

export function describeBytes(bytes) {
  const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  return bytes.length < 16 ? `${[...bytes]}` : describeText(text);
}

/** These describe a connection, or are added by only one of the servers. */
const TRANSPORT_HEADERS = /^(connection|keep-alive|date|transfer-encoding|cf-connecting-ip|x-forwarded-.*|shardloom-.*|x-exchange)$/;

export const describeHeaders = (headers) => [...headers].filter(([name]) => !TRANSPORT_HEADERS.test(name)).map(([name, value]) => `${name}: ${withoutBoundary(value)}`);

const describeBlob = async (blob) => [blob.name, withoutBoundary(blob.type), describeBytes(await blob.bytes())];

/** The sizes of the chunks are unspecified, so they are joined. */
async function drain(read) {
  const chunks = [];
  for (let result; !(result = await read()).done; ) chunks.push(result.value);
  return describeBytes(await new Blob(chunks).bytes());
}

function readStream(stream) {
  const reader = stream.getReader();
  return drain(() => reader.read());
}

export const READERS = {
  text: async (message) => describeText(await message.text()),
  json: (message) => message.json(),
  arrayBuffer: async (message) => describeBytes(new Uint8Array(await message.arrayBuffer())),
  bytes: async (message) => describeBytes(await message.bytes()),
  blob: async (message) => describeBlob(await message.blob()),
  formData: async (message) => Promise.all([...(await message.formData())].map(async ([name, value]) => [describeText(name), typeof value === "string" ? describeText(value) : await describeBlob(value)])),
  reader: ({ body }) => body && readStream(body),
  iterator({ body }) {
    const iterator = body?.[Symbol.asyncIterator]();
    return iterator && drain(() => iterator.next());
  },
  tee: ({ body }) => body && Promise.all(body.tee().map(readStream)),
  decoder: ({ body }) => body && readStream(body.pipeThrough(new TextDecoderStream()).pipeThrough(new TextEncoderStream())),
  twice: async (message) => [describeText(await message.text()), await message.text().catch((error) => error.name)],
};
