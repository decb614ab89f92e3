// Applies `http:` grants to a mocked request as a node does. No name is resolved, so only `localhost` counts as private.

/// <reference types="node" />

import { BlockList, isIPv4 } from "node:net";

const PRIVATE_V4 = blockListOf(
  "0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 168.63.129.16/32 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.0.2.0/24 " +
    "192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 198.51.100.0/24 203.0.113.0/24 224.0.0.0/3",
);
const GLOBAL_V6 = blockListOf("2000::/3");
const RESERVED_V6 = blockListOf("2001::/23 2001:db8::/32 2002::/16 3fff::/20");

/**
 * Returns the wasi:http error code with which a node would refuse a request, if any.
 *
 * @param {URL} url
 * @param {string[] | undefined} grants Undefined allows everything.
 */
export function denialOf({ hostname, port, protocol }, grants) {
  if (grants === undefined) return undefined;
  const [host, portSuffix] = [withoutDots(hostname), `:${port || (protocol === "https:" ? 443 : 80)}`];
  const patterns = grants
    .filter((grant) => grant.startsWith("http:"))
    .map((grant) => grant.slice("http:".length, grant.endsWith(portSuffix) ? -portSuffix.length : undefined));
  const names = patterns.filter((pattern) => pattern !== "public").map((pattern) => withoutDots(pattern.toLowerCase()));
  if (names.includes(host)) return undefined;
  const hasWildcard = patterns.includes("public") || names.some((name) => name.startsWith("*.") && host.endsWith(name.slice(1)));
  if (!hasWildcard) return "HTTP-request-denied";
  return isPublic(host) ? undefined : "destination-IP-prohibited";
}

/** @param {string} host */
const withoutDots = (host) => host.replace(/\.+$/, "");

/** @param {string} host As `URL` has normalized it. */
function isPublic(host) {
  if (isIPv4(host)) return !PRIVATE_V4.check(host);
  if (!host.startsWith("[")) return !/(^|\.)localhost$/.test(host);
  const address = host.slice(1, -1).replace(/^64:ff9b::(?=\w+:\w+$)/, "::ffff:");
  if (/^::ffff:\w+:\w+$/.test(address)) return !PRIVATE_V4.check(address, "ipv6");
  return GLOBAL_V6.check(address, "ipv6") && !RESERVED_V6.check(address, "ipv6") && !/:5efe:\w+:\w+$/.test(address);
}

/** @param {string} blocks In CIDR notation, separated by spaces. */
function blockListOf(blocks) {
  const list = new BlockList();
  for (const block of blocks.split(" ")) {
    const [address = "", bits] = block.split("/");
    list.addSubnet(address, Number(bits), isIPv4(address) ? "ipv4" : "ipv6");
  }
  return list;
}
