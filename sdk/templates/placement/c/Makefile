# `shardloom build` builds the component. This file only runs the tests, with the native compiler.

.PHONY: test
test:
	mkdir -p target
	$(CC) -std=c11 -Wall -Wextra -o target/test test/test.c -lm
	target/test
