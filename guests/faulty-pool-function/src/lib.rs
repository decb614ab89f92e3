//! A pool function that traps on the key `trap`, and never returns for `loop`. Other keys keep their pool.

wit_bindgen::generate!({ path: "../../wit", world: "pool-function" });

struct Function;

export!(Function);

impl Guest for Function {
    fn pool_of(key: String) -> String {
        assert_ne!(key, "trap");
        while std::hint::black_box(key == "loop") {}
        String::new()
    }
}
