import express from "express";

export const work = "Start a server";
export const fails = "createServer from node:http is not supported";
export const expected = true;

export const run = () => Boolean(express().listen(0, "127.0.0.1"));
