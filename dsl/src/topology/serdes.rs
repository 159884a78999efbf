//! Resolves the serde of a type where none is given.
use std::{
    any::{Any, TypeId, type_name},
    cell::RefCell,
    collections::HashMap,
    rc::Rc,
    sync::Arc,
};

use super::{CallSite, Violation, ViolationKind};
use crate::serde::{
    Assurance, CheckedSerde, Checks, DefaultSerde, OptionSerde, SharedSerde, find_default_serde, find_scalar_serde,
};

const OPTION: &str = "core::option::Option<";

/// A `SharedSerde<T>`. Lookups do not know `T`, so that an application does not compile them for each of its types.
type AnySerde = Rc<dyn Any>;

/// The known serdes by type, and those still unresolved.
#[derive(Default)]
pub(super) struct Serdes {
    chosen_serdes: HashMap<TypeId, AnySerde>,
    /// The serdes of the types that were passed to a function with a `DefaultSerde` bound. A generic function without
    /// that bound cannot test whether its type implements the trait, so it looks the type up here.
    type_defaults: HashMap<TypeId, AnySerde>,
    /// The serde for `Option<T>` of each chosen type `T`.
    nullable: HashMap<TypeId, AnySerde>,
    chosen_types: Vec<ChosenType>,
    /// The counts of an `Option` that had no serde.
    blind_counts: Vec<(TypeId, Violation, CallSite)>,
    deferred_serdes: Vec<MissingSerde>,
    /// For each type that an operator has asked for, whether one has got a serde. A placeholder does not count.
    lookups: RefCell<HashMap<TypeId, bool>>,
}

/// A type `T` whose serde the program has chosen.
struct ChosenType {
    option: TypeId,
    type_name: &'static str,
    site: CallSite,
    format: Format,
    /// Returns the format of a `SharedSerde<Option<T>>`.
    format_of_option: fn(&dyn Any) -> Format,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Json,
    /// The one binary format that the library has for a type.
    Primitive,
    Unknown,
}

impl Format {
    fn of<T>(serde: &SharedSerde<T>) -> Self {
        match serde.is_json() {
            true => Self::Json,
            false if serde.assurance() >= Assurance::Float => Self::Primitive,
            false => Self::Unknown,
        }
    }
}

struct MissingSerde {
    name: Arc<str>,
    type_name: &'static str,
    site: CallSite,
    type_id: TypeId,
    placeholder: Arc<dyn Placeholder>,
}

impl Serdes {
    #[track_caller]
    pub(super) fn choose<T: 'static>(&mut self, serde: SharedSerde<T>) {
        self.chosen_types.push(ChosenType {
            option: TypeId::of::<Option<T>>(),
            type_name: type_name::<T>(),
            site: CallSite::caller(),
            format: Format::of(&serde),
            format_of_option: |serde| serde.downcast_ref().map_or(Format::Unknown, Format::of::<Option<T>>),
        });
        let nullable: SharedSerde<Option<T>> = Arc::new(OptionSerde::new(serde.clone()));
        self.nullable.insert(TypeId::of::<Option<T>>(), Rc::new(nullable));
        self.chosen_serdes.insert(TypeId::of::<T>(), Rc::new(serde));
    }

    pub(super) fn register_default_serde<T: DefaultSerde>(&mut self) {
        T::tell(&mut |type_id, serde| self.add_default(type_id, serde));
    }

    fn add_default(&mut self, type_id: TypeId, serde: Box<dyn Any>) {
        self.type_defaults.entry(type_id).or_insert(serde.into());
    }

    /// Whether an earlier operator would have behaved differently with this serde: it has taken another, or has found none and
    /// so recognizes no null.
    pub(super) fn is_too_late<T: 'static>(&self, serde: &SharedSerde<T>) -> bool {
        let was_found = self.lookups.borrow().get(&TypeId::of::<T>()).copied();
        let earlier = self
            .chosen_serdes
            .get(&TypeId::of::<T>())
            .and_then(|serde| serde.downcast_ref::<SharedSerde<T>>());
        let is_repeated = serde.is_json() && earlier.is_some_and(|earlier| earlier.is_json());
        !is_repeated && was_found.is_some_and(|was_found| was_found || serde.null().is_some())
    }

    pub(super) fn get<T: 'static>(&self) -> Option<SharedSerde<T>> {
        self.look_up(TypeId::of::<T>())?.downcast_ref().cloned()
    }

    fn look_up(&self, wanted: TypeId) -> Option<AnySerde> {
        let found = self.find(wanted);
        self.lookups.borrow_mut().insert(wanted, found.is_some());
        found
    }

    fn find(&self, wanted: TypeId) -> Option<AnySerde> {
        let known = self.chosen_serdes.get(&wanted).or(self.type_defaults.get(&wanted));
        known.cloned().or_else(|| find_default_serde(wanted).map(Rc::from))
    }

    /// Like [`get`](Self::get), but falls back to the serdes for `Option<T>` and scalar types. Only `build` uses these
    /// fallbacks. A program may choose a serde for such a type after using the type, and an earlier fallback would
    /// override that choice and change the format of its data.
    pub(super) fn find_at_build(&self, wanted: TypeId) -> Option<AnySerde> {
        self.find(wanted)
            .or_else(|| self.nullable.get(&wanted).cloned())
            .or_else(|| find_scalar_serde(wanted).map(Rc::from))
    }

    /// Returns the serde, or a placeholder that is resolved at build time, because a later call may still register the
    /// type.
    #[track_caller]
    pub(super) fn get_or_defer<T: 'static>(&mut self, name: &Arc<str>, is_checked: bool) -> SharedSerde<T> {
        if self.find(TypeId::of::<T>()).is_some()
            && let Some(known) = self.get::<T>()
        {
            return known;
        }
        let deferred = Arc::new(CheckedSerde::<T>::placeholder(Checks::new(is_checked)));
        self.defer(name, type_name::<T>(), TypeId::of::<T>(), deferred.clone());
        deferred
    }

    #[track_caller]
    fn defer(&mut self, name: &Arc<str>, type_name: &'static str, type_id: TypeId, placeholder: Arc<dyn Placeholder>) {
        self.deferred_serdes.push(MissingSerde {
            name: name.clone(),
            type_name,
            site: CallSite::caller(),
            type_id,
            placeholder,
        });
    }

    #[track_caller]
    pub(super) fn add_count_without_serde<T: 'static>(&mut self, name: &Arc<str>) {
        if type_name::<T>().starts_with(OPTION) {
            let violation = violation(name.clone(), blind_count(type_name::<T>()));
            self.blind_counts
                .push((TypeId::of::<T>(), violation, CallSite::caller()));
        }
    }

    /// Returns a violation for each `Option` whose format or whose nulls are probably not what the program expects. Neither
    /// can be corrected silently, because that would change the data of an existing application.
    pub(super) fn unclear_options(&self) -> impl Iterator<Item = (Violation, CallSite)> {
        let is_open = |option: &TypeId| !self.chosen_serdes.contains_key(option);
        let is_used = |option: &TypeId| {
            self.lookups.borrow().get(option) == Some(&true)
                || self.deferred_serdes.iter().any(|deferred| deferred.type_id == *option)
        };
        let mixed = self.chosen_types.iter().filter(move |chosen| {
            let own = self.find(chosen.option).map(|serde| (chosen.format_of_option)(&*serde));
            let differs = own.is_some_and(|own| own == Format::Unknown || own != chosen.format);
            differs && is_open(&chosen.option) && is_used(&chosen.option)
        });
        let mixed = mixed.map(|chosen| {
            (
                violation("default_serde".into(), mixed_formats(chosen.type_name)),
                chosen.site,
            )
        });
        let blind = self.blind_counts.iter().filter(move |(option, ..)| is_open(option));
        mixed.chain(blind.map(|(_, violation, site)| (violation.clone(), *site)))
    }

    /// Resolves the placeholders from `get_or_defer`. Returns a violation for each type that still has no serde.
    pub(super) fn resolve_deferred(&self) -> impl Iterator<Item = (Violation, CallSite)> {
        let missing = self.deferred_serdes.iter().filter(|deferred| {
            let found = self.find_at_build(deferred.type_id);
            !found.is_some_and(|serde| deferred.placeholder.resolve(&*serde))
        });
        missing.map(|deferred| {
            (
                violation(deferred.name.clone(), no_serde(deferred.type_name)),
                deferred.site,
            )
        })
    }
}

fn violation(name: Arc<str>, message: String) -> Violation {
    let kind = ViolationKind::Topology;
    Violation { kind, name, message }
}

fn mixed_formats(type_name: &str) -> String {
    let name = without_modules(type_name);
    format!(
        "it does not apply to `Option<{name}>`, which an operator would read or write in the type's own format; before the first \
         source, pass the same serde to `builder.default_serde::<Option<{name}>>(OptionSerde::new(..))`, or keep the type's \
         format with `builder.default_serde(Option::<{name}>::default_serde())`"
    )
}

fn blind_count(type_name: &str) -> String {
    let name = without_modules(type_name);
    format!(
        "`{name}` has no serde, so `None` would be counted although a count leaves out nulls; before the first source, call \
         `builder.default_serde::<{name}>(OptionSerde::new(json()))` to leave it out, or `builder.default_serde::<{name}>(json())` \
         to count it; for a type without `Serialize`, count after `map_values(|value| value.as_ref().map(|_| 1_i64))`"
    )
}

/// Describes a missing serde, with code that fixes it.
pub(crate) fn no_serde(type_name: &str) -> String {
    // For `Option<T>`, suggest a serde for `T`. A JSON serde for the `Option` would write `null`, not a tombstone.
    let inner = type_name.strip_prefix(OPTION).and_then(|rest| rest.strip_suffix('>'));
    let path = inner.unwrap_or(type_name);
    let name = without_modules(path);
    let choose = format!("call `builder.default_serde::<{name}>(json())` first");
    let advice = match path.split("::").next() {
        Some("millstream_dsl") if name.starts_with("Windowed<") => {
            let key = name.strip_prefix("Windowed").unwrap_or_default();
            format!(
                "call `builder.default_serde::<{name}>(millstream::dsl::serde::TimeWindowedSerde::new({key}::default_serde(), \
                 size_ms))` first, or the same with `SessionWindowedSerde::new({key}::default_serde())` for sessions"
            )
        }
        Some("alloc" | "core" | "std" | "millstream_dsl") => choose,
        _ if !path.starts_with(char::is_alphabetic) => choose,
        _ => format!(
            "add `millstream::json_serde!({name});` next to the type, or {choose}; if it already implements \
             `DefaultSerde`, call `builder.use_serde_of::<{name}>()`"
        ),
    };
    format!("no serde for `{type_name}`: {advice}")
}

/// Describes a call of `default_serde` that [`is_too_late`](Serdes::is_too_late).
pub(super) fn late_serde(type_name: &str) -> String {
    format!(
        "an earlier operator has already chosen how to read and write `{}`; move this call before the first source, or, if that \
         operator must keep its format, remove the call and pass the serde to the later ones with key_serde or value_serde",
        without_modules(type_name)
    )
}

/// Strips modules, because paths such as `alloc::vec::Vec` or `shop::main::Order` do not resolve in the user's code.
fn without_modules(type_name: &str) -> String {
    let is_path = |c: char| c.is_alphanumeric() || matches!(c, '_' | ':' | '{' | '}');
    let parts = type_name.split_inclusive(|c| !is_path(c));
    parts.filter_map(|part| part.rsplit("::").next()).collect()
}

/// A serde that is resolved when the topology is built.
trait Placeholder {
    /// Makes the placeholder use `serde`. Returns false if that is not the `SharedSerde` of its type.
    fn resolve(&self, serde: &dyn Any) -> bool;
}
impl<T: 'static> Placeholder for CheckedSerde<T> {
    fn resolve(&self, serde: &dyn Any) -> bool {
        let Some(serde) = serde.downcast_ref::<SharedSerde<T>>() else {
            return false;
        };
        self.fill(serde.clone());
        true
    }
}
