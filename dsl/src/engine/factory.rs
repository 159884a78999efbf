//! Factories that turn the nodes of a topology into the operators of a task.
//!
//! A *port*, or *edge*, is the pointer through which a parent operator sends records to a child operator.
use std::{
    any::Any,
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
};

use millstream_state::StoreSpec;

use super::{
    Children, ProcessError, ProcessErrorKind, ProcessResult, Receiver, SinkIndex, StreamPort, TableChildren,
    TableReceiver, TaskContext,
    receiver::Edge,
    wrapper::{Around, Wrapped},
};

/// Wraps the port of an operator in an interceptor.
type WrapPort = fn(&dyn Any, &Arc<str>, Rc<dyn Around>) -> Option<AnyPort>;

/// A type-erased `Rc<dyn Receiver<K, V>>` or `Rc<dyn TableReceiver<K, V>>`, returned by `NodeFactory::instantiate`.
pub struct AnyPort {
    edge: Box<dyn Any>,
    /// Monomorphized for the port's key and value types.
    wrap: WrapPort,
    /// Whether the operator is a sink, or passes records to sinks without calling a user function.
    pub(crate) only_writes: bool,
    /// Whether the operator receives the late records of its parent instead of the results.
    pub(crate) takes_late_records: bool,
    /// Whether the operator, or one downstream in the same task, is a side of a table-table or foreign-key join.
    pub(crate) feeds_join: bool,
}
millstream_record::opaque_debug!(AnyPort);
impl AnyPort {
    pub(crate) fn into_table_join_side(self) -> Self {
        Self {
            feeds_join: true,
            ..self
        }
    }
    pub(crate) fn wrapped(self, name: &Arc<str>, around: Rc<dyn Around>) -> Self {
        let (takes_late_records, feeds_join) = (self.takes_late_records, self.feeds_join);
        Self {
            takes_late_records,
            feeds_join,
            ..(self.wrap)(&*self.edge, name, around).unwrap_or(self)
        }
    }
}

/// Creates the operator of one node for one task. A factory is part of the topology, so all threads share it.
pub trait NodeFactory: Send + Sync {
    /// Creates the operator; its children exist already.
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>>;
    /// Returns the serdes of a sink.
    fn serdes(&self) -> Option<crate::serde::TopicSerdes> {
        None
    }
}

impl<F> NodeFactory for F
where
    F: Fn(&mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> + Send + Sync,
{
    fn instantiate(&self, scope: &mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> {
        self(scope)
    }
}

pub(crate) fn factory(
    f: impl Fn(&mut NodeScope<'_>) -> Result<AnyPort, Box<ProcessError>> + Send + Sync + 'static,
) -> Arc<dyn NodeFactory> {
    Arc::new(f)
}

/// Wraps a stream operator as a type-erased edge.
pub fn port<K: 'static, V: 'static>(receiver: impl Receiver<K, V> + 'static) -> AnyPort {
    any_port(Rc::new(receiver))
}
/// Compiled once for each pair of types, not for each operator.
fn any_port<K: 'static, V: 'static>(port: Rc<dyn Receiver<K, V>>) -> AnyPort {
    AnyPort {
        edge: Box::new(port),
        only_writes: false,
        takes_late_records: false,
        feeds_join: false,
        wrap: |edge, name, around| {
            let inner = edge.downcast_ref::<Rc<dyn Receiver<K, V>>>()?.clone();
            let name = name.clone();
            Some(self::port(Wrapped { name, around, inner }))
        },
    }
}
/// Wraps a table operator as a type-erased edge.
pub fn table_port<K: 'static, V: 'static>(receiver: impl TableReceiver<K, V> + 'static) -> AnyPort {
    any_table_port(Rc::new(receiver))
}
fn any_table_port<K: 'static, V: 'static>(port: Rc<dyn TableReceiver<K, V>>) -> AnyPort {
    AnyPort {
        edge: Box::new(port),
        only_writes: false,
        takes_late_records: false,
        feeds_join: false,
        wrap: |edge, name, around| {
            let inner = edge.downcast_ref::<Rc<dyn TableReceiver<K, V>>>()?.clone();
            let name = name.clone();
            Some(table_port(Wrapped { name, around, inner }))
        },
    }
}

type Named<P> = (Arc<str>, P);
/// The names of a parent and a child, and the records that have passed between them.
type EdgeCount = ([Arc<str>; 2], Rc<Cell<u64>>);
pub(crate) type Hook = Box<dyn Fn(&TaskContext) -> ProcessResult>;

/// The callbacks that an operator registers for task lifecycle events.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(crate) init: Vec<Hook>,
    pub(crate) flush: Vec<Hook>,
    pub(crate) before_promise: Vec<Hook>,
    pub(crate) acknowledged: Vec<super::acknowledged::AcknowledgedHook>,
    pub(crate) holder: Option<Rc<dyn super::poll::AsyncOperator>>,
    pub(crate) caches: Vec<super::TableCache>,
    pub(crate) close: Vec<Hook>,
    pub(crate) metadata: Vec<MetadataHook>,
    pub(crate) table: super::backfill::TablePart,
    pub(crate) timed: Option<Rc<dyn super::time::TimedOperator>>,
    pub(crate) edges: RefCell<Vec<EdgeCount>>,
}
/// A value that is saved in the offset metadata.
pub(crate) struct MetadataHook {
    pub(crate) name: String,
    pub(crate) get: Box<dyn Fn() -> i64>,
    pub(crate) set: Box<dyn Fn(i64)>,
}

/// A store that a node is connected to, or a global one.
pub(crate) struct ReachableStore<'a> {
    pub(crate) spec: &'a StoreSpec,
    /// Its key and value serdes, which readers downcast to the types they expect.
    pub(crate) serdes: Option<&'a Arc<dyn Any + Send + Sync>>,
}

/// The context for instantiating one node.
pub struct NodeScope<'a> {
    pub(crate) name: &'a Arc<str>,
    pub(crate) context: &'a Rc<TaskContext>,
    pub(crate) children: Vec<(Arc<str>, &'a AnyPort)>,
    pub(crate) stores: &'a [Arc<str>],
    /// Whether this is the only node that is connected to `stores`.
    pub(crate) owns_stores: bool,
    pub(crate) is_backfilling: bool,
    pub(crate) sink: Option<SinkIndex>,
    /// The full topic name, for a sink with a fixed topic.
    pub(crate) sink_topic: Option<Arc<str>>,
    pub(crate) writes_internal_topic: bool,
    /// The repartition topics that are partitioned by the key bytes of the input records.
    pub(crate) by_input_key: &'a [Arc<str>],
    /// The repartition topics, by the name of their source node.
    pub(crate) repartition_topics: &'a std::collections::HashMap<Arc<str>, super::InternalTopic>,
    pub(crate) hooks: &'a mut Hooks,
    /// The stores that the node may use.
    pub(crate) reachable: &'a [ReachableStore<'a>],
}
millstream_record::opaque_debug!(NodeScope<'a>);

impl NodeScope<'_> {
    /// Returns the name of the node.
    pub fn name(&self) -> &Arc<str> {
        self.name
    }
    /// Returns the context of the task that the operator is created for.
    pub fn context(&self) -> &Rc<TaskContext> {
        self.context
    }
    /// Returns names of the stores the node is connected to.
    pub fn stores(&self) -> &[Arc<str>] {
        self.stores
    }
    /// Returns the index of the output topic, if the node is a sink with a fixed topic.
    pub fn sink(&self) -> Option<SinkIndex> {
        self.sink
    }
    /// Returns the downstream operators.
    pub fn children<K: 'static, V: 'static>(&self) -> Result<Children<K, V>, Box<ProcessError>> {
        Ok(Children::new(self.downcast_children()?))
    }
    /// Returns the downstream operators with their names.
    pub fn named_children<K: 'static, V: 'static>(&self) -> Result<Vec<Named<StreamPort<K, V>>>, Box<ProcessError>> {
        let names = self.children.iter().map(|(name, _)| name.clone());
        Ok(names.zip(self.downcast_children()?).collect())
    }
    /// Returns the downstream operators.
    pub fn table_children<K: 'static, V: 'static>(&self) -> Result<TableChildren<K, V>, Box<ProcessError>> {
        Ok(TableChildren::new(self.downcast_children()?))
    }
    /// Removes and returns the child that receives late records, if there is one.
    pub(crate) fn take_late<K: 'static, V: 'static>(&mut self) -> Option<Children<K, V>> {
        let index = self.children.iter().position(|(_, port)| port.takes_late_records)?;
        let (name, port) = self.children.remove(index);
        Some(Children::One(self.edge_to(&name, port)?))
    }
    fn edge_to<R: ?Sized + 'static>(&self, name: &Arc<str>, port: &AnyPort) -> Option<Edge<R>> {
        let child = port.edge.downcast_ref::<Rc<R>>()?.clone();
        let records = self.new_counter(name);
        Some(Edge { child, records })
    }
    fn new_counter(&self, child: &Arc<str>) -> Rc<Cell<u64>> {
        let (ends, records) = ([self.name.clone(), child.clone()], Rc::default());
        self.hooks.edges.borrow_mut().push((ends, Rc::clone(&records)));
        records
    }
    fn downcast_children<R: ?Sized + 'static>(&self) -> Result<Vec<Edge<R>>, Box<ProcessError>> {
        let mut ports = Vec::with_capacity(self.children.len());
        for (name, any) in &self.children {
            match self.edge_to(name, any) {
                Some(port) => ports.push(port),
                None => return Err(self.wrong_child(name, std::any::type_name::<Rc<R>>())),
            }
        }
        Ok(ports)
    }
    fn wrong_child(&self, child: &str, port: &str) -> Box<ProcessError> {
        let message = format!("child {child} does not take {port}");
        ProcessError::new(ProcessErrorKind::Other, self.name, message)
    }
    /// Calls `f` once all operators exist, in topology order (`init` of processors).
    pub fn on_init(&mut self, f: impl Fn(&TaskContext) -> ProcessResult + 'static) {
        self.hooks.init.push(Box::new(f));
    }
    /// Calls `f` before every commit, in topology order, to flush the operator's cache.
    pub fn on_flush(&mut self, f: impl Fn(&TaskContext) -> ProcessResult + 'static) {
        self.hooks.flush.push(Box::new(f));
    }
    /// Calls `f` before the task promises that it will send no lower stamp to its repartition topics.
    pub(crate) fn before_promise(&mut self, f: impl Fn(&TaskContext) -> ProcessResult + 'static) {
        self.hooks.before_promise.push(Box::new(f));
    }
    /// Calls `f` when the task closes, in topology order.
    pub fn on_close(&mut self, f: impl Fn(&TaskContext) -> ProcessResult + 'static) {
        self.hooks.close.push(Box::new(f));
    }
    /// Saves a number in the offset metadata under `name`. A commit calls `get`, and a restart restores it with `set`.
    pub fn keep_metadata(
        &mut self,
        name: impl Into<String>,
        get: impl Fn() -> i64 + 'static,
        set: impl Fn(i64) + 'static,
    ) {
        self.hooks.metadata.push(MetadataHook {
            name: name.into(),
            get: Box::new(get),
            set: Box::new(set),
        });
    }
}
