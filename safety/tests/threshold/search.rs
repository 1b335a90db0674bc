//! Runs stateright on a scenario.

use crate::scenario::Scenario;
use crate::world::{Action, World};
use stateright::{Checker, HasDiscoveries, Model, Property};

pub const NEVER_TWO: &str = "never two";
pub const SIGNS_AGAIN: &str = "a repeated import signs again";
pub const SKIPS_RIGHTLY: &str = "an import skips only a key that was dealt to its list";
pub const STAYS_OUT: &str = "a key that is said not to be here cannot sign here";
pub const ADDS_NO_KEY: &str = "a repair adds no key";
pub const INVENTS_NOTHING: &str = "only the operator deletes a key at an honest holder";
pub const RESUMES: &str = "after a correction, the key signs and can be deleted";
/// Without this, a scenario in which every command is refused would pass.
const GETS_THROUGH: &str = "a message is signed and the last command succeeds";

struct Search {
    scenario: Scenario,
    properties: Vec<&'static str>,
}

impl Model for Search {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        let mut worlds = Vec::new();
        for lists in self.scenario.choices_of_lists() {
            for &rivals in self.scenario.rivals {
                worlds.push(World::new(&self.scenario, &lists, rivals));
            }
        }
        worlds
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(&self.scenario, actions);
    }

    fn next_state(&self, before: &World, action: Action) -> Option<World> {
        let mut world = before.clone();
        world.step(&self.scenario, action)?;
        (world != *before).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::<Self>::always(NEVER_TWO, |_, world| !world.has_signed_twice()),
            Property::<Self>::always(SIGNS_AGAIN, |search, world| {
                world.clone().signs_again(&search.scenario)
            }),
            Property::<Self>::always(SKIPS_RIGHTLY, |search, world| {
                world.skips_rightly(&search.scenario)
            }),
            Property::<Self>::always(STAYS_OUT, |_, world| world.stays_out()),
            Property::<Self>::always(ADDS_NO_KEY, |_, world| !world.has_repair_added_key()),
            Property::<Self>::always(INVENTS_NOTHING, |search, world| {
                !world.has_invented_deletion(&search.scenario)
            }),
            Property::<Self>::always(RESUMES, |search, world| {
                world.clone().resumes(&search.scenario)
            }),
            Property::<Self>::sometimes(GETS_THROUGH, |_, world| world.has_got_through()),
        ];
        properties.retain(|property| self.properties.contains(&property.name));
        properties
    }
}

impl Scenario {
    pub fn holds(self) {
        self.keeps(&[
            NEVER_TWO,
            SIGNS_AGAIN,
            SKIPS_RIGHTLY,
            STAYS_OUT,
            ADDS_NO_KEY,
            INVENTS_NOTHING,
        ]);
    }

    pub fn keeps(self, properties: &[&'static str]) {
        let checker = self.search([properties, &[GETS_THROUGH]].concat());

        for property in properties {
            if let Some(steps) = counterexample(&checker, property) {
                panic!("{self:?} breaks \"{property}\": {steps}");
            }
        }
        checker.assert_any_discovery(GETS_THROUGH);
        println!("{} states: {self:?}", checker.unique_state_count());
    }

    pub fn breaks(self, property: &'static str) {
        let steps = counterexample(&self.search(vec![property]), property)
            .unwrap_or_else(|| panic!("no counterexample for {self:?}"));
        println!("{:?}: {steps}", self.dropped);
    }

    fn search(self, properties: Vec<&'static str>) -> impl Checker<Search> {
        let search = Search {
            scenario: self,
            properties,
        };
        let checker = search.checker().finish_when(HasDiscoveries::AnyFailures);
        checker.spawn_dfs().join()
    }
}

fn counterexample(checker: &impl Checker<Search>, property: &'static str) -> Option<String> {
    let path = checker.discovery(property)?;
    let setting = path.last_state().setting();
    Some(format!("{setting}, {:?}", path.into_actions()))
}
