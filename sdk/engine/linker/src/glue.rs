//! The core module between the engine and the host. It has the world's imports and exports, and moves their
//! flat values to and from the engine's slots.

use shardloom_engine_abi::{CoreFunction, WALL_CLOCK};
use wasm_encoder::{
    BlockType, CodeSection, EntityType, ExportKind, ExportSection, Function, FunctionSection, ImportSection,
    InstructionSink, MemArg, MemArgTarget, MemoryType, Module, TypeSection, ValType,
};
use wit_parser::abi::WasmType;

/// The name under which the engine imports this module.
pub(crate) const NAME: &str = "glue";

const I32: ValType = ValType::I32;

/// The engine's exports, with their numbers of parameters and results. They are the first core functions.
const ENGINE: [(&str, usize, usize); 5] =
    [("slots", 0, 1), ("call_export", 1, 0), ("free_result", 0, 0), ("resume", 3, 1), ("cabi_realloc", 4, 1)];
const SLOTS: u32 = 0;
const CALL_EXPORT: u32 = 1;
const FREE_RESULT: u32 = 2;
const RESUME: u32 = 3;
const REALLOC: u32 = 4;

struct Signature {
    parameters: Vec<ValType>,
    results: Vec<ValType>,
}

impl Signature {
    fn new(parameters: &[WasmType], results: &[WasmType]) -> Signature {
        Signature {
            parameters: parameters.iter().map(value_type).collect(),
            results: results.iter().map(value_type).collect(),
        }
    }

    fn of_integers(parameters: usize, results: usize) -> Signature {
        Signature { parameters: vec![I32; parameters], results: vec![I32; results] }
    }
}

pub(crate) struct Glue {
    imports: Vec<(String, String, Signature)>,
    exports: Vec<(String, Signature, Function)>,
    /// The `now` functions of the wall clock and of the monotonic clock.
    pub(crate) clocks: Option<(CoreFunction, CoreFunction)>,
}

impl Glue {
    pub(crate) fn new() -> Glue {
        let imports = ENGINE.map(|(name, parameters, results)| {
            ("__main_module__".to_owned(), name.to_owned(), Signature::of_integers(parameters, results))
        });
        let mut glue = Glue { imports: imports.into(), exports: Vec::new(), clocks: None };
        glue.forward("cabi_import_realloc".into(), Signature::of_integers(4, 1), REALLOC);
        glue.forward("cabi_export_realloc".into(), Signature::of_integers(4, 1), REALLOC);
        glue
    }

    pub(crate) fn import(
        &mut self,
        module: &str,
        name: &str,
        parameters: &[WasmType],
        results: &[WasmType],
    ) -> CoreFunction {
        self.imports.push((module.to_owned(), name.to_owned(), Signature::new(parameters, results)));
        self.imports.len() as CoreFunction - 1
    }

    /// Exports a function that runs the engine's export with this index.
    pub(crate) fn export(
        &mut self,
        name: String,
        index: usize,
        parameters: &[WasmType],
        results: &[WasmType],
    ) {
        let signature = Signature::new(parameters, results);
        let slots = parameters.len() as u32;
        let mut function = Function::new([(1, I32)]);
        let mut code = function.instructions();
        code.call(SLOTS).local_set(slots);
        for (slot, ty) in (0..).zip(&signature.parameters) {
            store(code.local_get(slots).local_get(slot), *ty, slot);
        }
        code.i32_const(index as i32).call(CALL_EXPORT);
        for ty in &signature.results {
            load(code.local_get(slots), *ty, 0);
        }
        code.end();
        self.exports.push((name, signature, function));
    }

    pub(crate) fn export_post_return(&mut self, name: String, results: &[WasmType]) {
        let mut function = Function::new([]);
        function.instructions().call(FREE_RESULT).end();
        self.exports.push((name, Signature::new(results, &[]), function));
    }

    pub(crate) fn export_callback(&mut self, name: String) {
        self.forward(name, Signature::of_integers(3, 1), RESUME);
    }

    fn forward(&mut self, name: String, signature: Signature, target: u32) {
        let mut function = Function::new([]);
        for local in 0..signature.parameters.len() as u32 {
            function.instructions().local_get(local);
        }
        function.instructions().call(target).end();
        self.exports.push((name, signature, function));
    }

    /// `call(function, slots)` runs an import.
    fn dispatcher(&self) -> Function {
        let (index, slots) = (0, 1);
        let count = self.imports.len() as u32;
        let mut function = Function::new([]);
        let mut code = function.instructions();
        for _ in 0..=count {
            code.block(BlockType::Empty);
        }
        code.local_get(index).br_table(0..count, count);
        for (target, (_, _, signature)) in (0..).zip(&self.imports) {
            code.end();
            if (target as usize) < ENGINE.len() {
                code.unreachable();
                continue;
            }
            for _ in &signature.results {
                code.local_get(slots);
            }
            for (slot, ty) in (0..).zip(&signature.parameters) {
                load(code.local_get(slots), *ty, slot);
            }
            code.call(target);
            for ty in &signature.results {
                store(&mut code, *ty, 0);
            }
            code.return_();
        }
        code.end().unreachable().end();
        function
    }

    /// `now(clock, buffer)` returns nanoseconds, or zero in a world without clocks.
    fn clock(&self) -> Function {
        let (clock, buffer) = (0, 1);
        let mut function = Function::new([]);
        let mut code = function.instructions();
        if let Some((wall, monotonic)) = self.clocks {
            code.local_get(clock).i32_const(WALL_CLOCK as i32).i32_ne().if_(BlockType::Empty);
            code.call(monotonic).return_().end();
            code.local_get(buffer).call(wall);
            code.local_get(buffer).i64_load(slot_at(0)).i64_const(1_000_000_000).i64_mul();
            code.local_get(buffer).i64_load32_u(slot_at(1)).i64_add();
        } else {
            code.i64_const(0);
        }
        code.end();
        function
    }

    pub(crate) fn encode(mut self) -> Vec<u8> {
        let mut only_at_build = Function::new([]);
        only_at_build.instructions().unreachable().end();
        let now = Signature { parameters: vec![I32; 2], results: vec![ValType::I64] };
        self.exports.extend([
            ("call".into(), Signature::of_integers(2, 0), self.dispatcher()),
            ("now".into(), now, self.clock()),
            ("build_entropy".into(), Signature::of_integers(2, 0), only_at_build),
        ]);

        let mut types = TypeSection::new();
        let mut add_type = |signature: Signature| {
            types.ty().function(signature.parameters, signature.results);
            types.len() - 1
        };
        let mut imports = ImportSection::new();
        let memory =
            MemoryType { minimum: 0, maximum: None, memory64: false, shared: false, page_size_log2: None };
        imports.import("env", "memory", memory);
        let first_export = self.imports.len() as u32;
        for (module, name, signature) in self.imports {
            imports.import(&module, &name, EntityType::Function(add_type(signature)));
        }
        let (mut functions, mut exports, mut code) =
            (FunctionSection::new(), ExportSection::new(), CodeSection::new());
        for (index, (name, signature, function)) in (first_export..).zip(self.exports) {
            functions.function(add_type(signature));
            exports.export(&name, ExportKind::Func, index);
            code.function(&function);
        }
        let mut module = Module::new();
        module.section(&types).section(&imports).section(&functions).section(&exports).section(&code);
        module.finish()
    }
}

fn value_type(ty: &WasmType) -> ValType {
    match ty {
        WasmType::I32 | WasmType::Pointer | WasmType::Length => I32,
        WasmType::I64 | WasmType::PointerOrI64 => ValType::I64,
        WasmType::F32 => ValType::F32,
        WasmType::F64 => ValType::F64,
    }
}

fn slot_at(slot: u32) -> MemArg {
    MemArg { offset: u64::from(slot) * 8, align: 2, target: MemArgTarget::Memory(0), ordering: None }
}

fn load(code: &mut InstructionSink<'_>, ty: ValType, slot: u32) {
    match ty {
        ValType::I64 => code.i64_load(slot_at(slot)),
        ValType::F32 => code.f32_load(slot_at(slot)),
        ValType::F64 => code.f64_load(slot_at(slot)),
        _ => code.i32_load(slot_at(slot)),
    };
}

fn store(code: &mut InstructionSink<'_>, ty: ValType, slot: u32) {
    match ty {
        ValType::I64 => code.i64_store(slot_at(slot)),
        ValType::F32 => code.f32_store(slot_at(slot)),
        ValType::F64 => code.f64_store(slot_at(slot)),
        _ => code.i32_store(slot_at(slot)),
    };
}
