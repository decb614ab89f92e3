;; Takes room for what a host hands in, from a chunk of memory that the Go SDK keeps for it. ROOM is the address of what it knows of
;; the chunk, the `memory` of `internal/abi`:
;;
;;   16  where Go has the end of its memory      32  what is free of the chunk     48  where the chunk begins
;;   24  where it has the end of all memory      40  where the chunk ends
;;
;; Addresses are 8 bytes there, and the upper half of each is 0.
(module
  (memory 1)
  (func (param $old i32) (param $old_len i32) (param $align i32) (param $len i32) (result i32)
    (local $at i32) (local $end i32)
    (local.set $at (i32.and
      (i32.add (i32.load offset=32 (i32.const ROOM)) (i32.sub (local.get $align) (i32.const 1)))
      (i32.sub (i32.const 0) (local.get $align))))
    (if (i32.gt_u (i32.add (local.get $at) (local.get $len)) (i32.load offset=40 (i32.const ROOM)))
      (then
        ;; A new chunk, for this and as much as the last one had, in pages. It begins where Go's memory ends, as if Go had taken it.
        (local.set $at (i32.load (i32.load offset=16 (i32.const ROOM))))
        (local.set $end (i32.add (local.get $at) (i32.and
          (i32.add
            (i32.add (local.get $len) (i32.const 65535))
            (i32.sub (i32.load offset=40 (i32.const ROOM)) (i32.load offset=48 (i32.const ROOM))))
          (i32.const -65536))))
        (if (i32.gt_u (local.get $end) (i32.load (i32.load offset=24 (i32.const ROOM))))
          (then
            (if (i32.eq (i32.const -1) (memory.grow (i32.shr_u
                (i32.sub (local.get $end) (i32.load (i32.load offset=24 (i32.const ROOM))))
                (i32.const 16))))
              (then unreachable))
            (i32.store (i32.load offset=24 (i32.const ROOM)) (local.get $end))))
        (i32.store (i32.load offset=16 (i32.const ROOM)) (local.get $end))
        (i32.store offset=48 (i32.const ROOM) (local.get $at))
        (i32.store offset=40 (i32.const ROOM) (local.get $end))))
    (i32.store offset=32 (i32.const ROOM) (i32.add (local.get $at) (local.get $len)))
    (memory.copy (local.get $at) (local.get $old)
      (select (local.get $old_len) (local.get $len) (i32.lt_u (local.get $old_len) (local.get $len))))
    (local.get $at)))
